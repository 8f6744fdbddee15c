// The Prisma client for DATABASE_URL, on SQLite or PostgreSQL.
const url = process.env.DATABASE_URL;
if (!url) throw new Error("Set DATABASE_URL to a file: or postgresql: URL.");
const isSqlite = url.startsWith("file:");

// The pooler holds a query for up to 30 seconds during a switchover. Prisma would give a transaction up after two.
const TIMEOUT_MS = 35_000;
const transactionOptions = { maxWait: TIMEOUT_MS, timeout: TIMEOUT_MS };

async function sqliteClient() {
  const { PrismaClient } = await import("./generated/sqlite/index.js");
  const { PrismaBetterSqlite3 } = await import("@prisma/adapter-better-sqlite3");
  // The operator creates the file. An application that did so would hide a missing volume.
  const adapter = new PrismaBetterSqlite3({ url, fileMustExist: true, timeout: TIMEOUT_MS });
  return new PrismaClient({ adapter, transactionOptions });
}

async function postgresqlClient() {
  const { PrismaClient } = await import("./generated/postgresql/index.js");
  const { PrismaPg } = await import("@prisma/adapter-pg");
  const pool = {
    connectionString: url,
    max: 10, // the pooler's maxConnections
    connectionTimeoutMillis: TIMEOUT_MS,
    query_timeout: TIMEOUT_MS, // Without it, a query waits forever for a pooler whose node is lost.
  };
  // The adapter does not read `?schema=` itself.
  const schema = new URL(url).searchParams.get("schema") ?? undefined;
  return new PrismaClient({ adapter: new PrismaPg(pool, { schema }), transactionOptions });
}

export const prisma = await (isSqlite ? sqliteClient() : postgresqlClient());

/** Run `work` in a transaction that names its user, for PostgreSQL's row-level security and the audit trail. */
export function asUser(userId, work) {
  return prisma.$transaction(async (tx) => {
    // `true` ends the setting with the transaction, so the connection's next user does not inherit it.
    if (!isSqlite) await tx.$executeRaw`SELECT set_config('app.user_id', ${userId}, true)`;
    return work(tx);
  });
}
