// A replacement for Prisma's native schema engine, which is not published as an npm package.
//
// Prisma's CLI starts this program and sends it JSON-RPC requests, one per line. They are answered by Prisma's
// WebAssembly build of the same engine, which reaches the database through a driver adapter.
// Prisma 7 passes the URLs of its configuration as an argument. With Prisma 6, the URL is DATABASE_URL.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import { bindMigrationAwareSqlAdapterFactory } from "@prisma/driver-adapter-utils";
import * as bindings from "@prisma/schema-engine-wasm/schema_engine_bg";

async function sqliteFactory(url) {
  const adapters = await import("@prisma/adapter-better-sqlite3");
  const Original = adapters.PrismaBetterSqlite3 ?? adapters.PrismaBetterSQLite3; // Prisma 7 renamed it.
  class Factory extends Original {
    async connectToShadowDb() {
      const shadow = await super.connectToShadowDb();
      // The engine replays each file with `executeRaw`, which accepts only one statement.
      const executeOne = shadow.executeRaw.bind(shadow);
      shadow.executeRaw = (query) => (query.args.length ? executeOne(query) : shadow.executeScript(query.sql).then(() => 0));
      return shadow;
    }
  }
  return new Factory({ url }, { timestampFormat: "unixepoch-ms" }); // as the native engine stores times
}

// The native engine's `sslcert` is the CA, whereas node-postgres would read it as a client certificate.
function forNodePostgres(url) {
  const [address, query] = url.split("?");
  const parameters = new URLSearchParams(query);
  if (parameters.get("sslaccept") !== "strict") return url;
  parameters.set("sslmode", "verify-full");
  parameters.set("sslrootcert", parameters.get("sslcert"));
  parameters.delete("sslcert");
  return `${address}?${parameters}`;
}

async function postgresFactory(url, shadowUrl) {
  const { PrismaPg } = await import("@prisma/adapter-pg");
  const { default: pg } = await import("pg");
  // The adapter rejects three catalog types. They are presented to it as text and text[].
  const [CHAR, NAME, NAME_ARRAY, TEXT, TEXT_ARRAY] = [18, 19, 1003, 25, 1009];
  const substitutes = { [CHAR]: TEXT, [NAME]: TEXT, [NAME_ARRAY]: TEXT_ARRAY };
  pg.types.setTypeParser(NAME_ARRAY, pg.types.getTypeParser(TEXT_ARRAY));
  class Pool extends pg.Pool {
    async query(...request) {
      const result = await super.query(...request);
      for (const field of result.fields ?? []) field.dataTypeID = substitutes[field.dataTypeID] ?? field.dataTypeID;
      return result;
    }
  }
  const schema = new URLSearchParams(url.split("?")[1]).get("schema") ?? "public";
  // One lasting connection, because it holds the advisory lock.
  const options = `-c search_path="${schema}"`;
  const pool = new Pool({ connectionString: forNodePostgres(url), max: 1, idleTimeoutMillis: 0, options });
  class Factory extends PrismaPg {
    async connect() {
      const adapter = await super.connect();
      // The adapter would split a file at every semicolon. The native engine sends it whole.
      adapter.executeScript = (script) => pool.query(script).then(() => {}, (error) => adapter.onError(error));
      return adapter;
    }
    async connectToShadowDb() {
      // The adapter's own method would use the real database.
      if (!shadowUrl) throw new Error("On PostgreSQL, this engine needs Prisma 7 and a shadowDatabaseUrl.");
      const shadow = await (await postgresFactory(shadowUrl)).connect();
      await shadow.executeScript(`DROP SCHEMA IF EXISTS "${schema}" CASCADE; CREATE SCHEMA "${schema}"`);
      return shadow;
    }
  }
  return new Factory(pool, { schema });
}

async function startEngine({ url, shadowDatabaseUrl }, schemaFiles) {
  const wasm = new URL("schema_engine_bg.wasm", import.meta.resolve("@prisma/schema-engine-wasm"));
  const { instance } = await WebAssembly.instantiate(readFileSync(wasm), { "./schema_engine_bg.js": bindings });
  globalThis.PRISMA_WASM_PANIC_REGISTRY = { set_message: console.error };
  bindings.__wbg_set_wasm(instance.exports);
  instance.exports.__wbindgen_start?.();
  const factory = await (url.startsWith("file:") ? sqliteFactory(url) : postgresFactory(url, shadowDatabaseUrl));
  const datamodels = schemaFiles.map((path) => [path, readFileSync(path, "utf8")]);
  return bindings.SchemaEngine.new({ datamodels }, () => {}, bindMigrationAwareSqlAdapterFactory(factory));
}

async function respond(engine, { id, method, params }) {
  try {
    return { id, result: (await engine[method === "getDatabaseVersion" ? "version" : method](params)) ?? null };
  } catch ({ message, code }) {
    return { id, error: { code: 4466, message, data: { is_panic: false, message, error_code: code } } };
  }
}

const options = {
  datamodels: { type: "string", short: "d", multiple: true, default: [] },
  datasource: { type: "string" },
};
const { values, positionals } = parseArgs({ options, strict: false });
if (values.version) {
  console.log("schema-engine-cli wasm");
} else if (!positionals.includes("cli")) {
  // `cli` only tests the connection, which the first request does as well.
  const datasource = values.datasource ? JSON.parse(values.datasource) : { url: process.env.DATABASE_URL };
  const engine = await startEngine(datasource, values.datamodels);
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(JSON.stringify({ jsonrpc: "2.0", ...(await respond(engine, JSON.parse(line))) }));
  }
}
process.exit(0);
