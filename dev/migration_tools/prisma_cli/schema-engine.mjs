// A replacement for Prisma's native schema engine, which is not published as an npm package.
//
// Prisma's CLI starts this program and sends it JSON-RPC requests, one per line. They are answered by Prisma's
// WebAssembly build of the same engine, which reaches the database in DATABASE_URL through a driver adapter.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import { bindMigrationAwareSqlAdapterFactory } from "@prisma/driver-adapter-utils";
import * as bindings from "@prisma/schema-engine-wasm/schema_engine_bg";

async function sqliteFactory(url) {
  const { PrismaBetterSQLite3 } = await import("@prisma/adapter-better-sqlite3");
  return new PrismaBetterSQLite3({ url }, { timestampFormat: "unixepoch-ms" }); // as the native engine stores times
}

async function postgresFactory(url) {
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
  const pool = new Pool({ connectionString: url, max: 1, idleTimeoutMillis: 0, options: `-c search_path="${schema}"` });
  class Factory extends PrismaPg {
    async connect() {
      const adapter = await super.connect();
      // The adapter would split a file at every semicolon. The native engine sends it whole.
      adapter.executeScript = (script) => pool.query(script).then(() => {}, (error) => adapter.onError(error));
      return adapter;
    }
    async connectToShadowDb() {
      throw new Error("Shadow databases are not supported on PostgreSQL."); // The adapter would use the real database.
    }
  }
  return new Factory(pool, { schema });
}

async function startEngine(url, schemaFiles) {
  const wasm = new URL("schema_engine_bg.wasm", import.meta.resolve("@prisma/schema-engine-wasm"));
  const { instance } = await WebAssembly.instantiate(readFileSync(wasm), { "./schema_engine_bg.js": bindings });
  globalThis.PRISMA_WASM_PANIC_REGISTRY = { set_message: console.error };
  bindings.__wbg_set_wasm(instance.exports);
  instance.exports.__wbindgen_start?.();
  const factory = await (url.startsWith("file:") ? sqliteFactory(url) : postgresFactory(url));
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

const options = { datamodels: { type: "string", short: "d", multiple: true, default: [] } };
const { values, positionals } = parseArgs({ options, strict: false });
if (values.version) {
  console.log("schema-engine-cli wasm");
} else if (!positionals.includes("cli")) {
  // `cli` only tests the connection, which the first request does as well.
  const engine = await startEngine(process.env.DATABASE_URL, values.datamodels);
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(JSON.stringify({ jsonrpc: "2.0", ...(await respond(engine, JSON.parse(line))) }));
  }
}
process.exit(0);
