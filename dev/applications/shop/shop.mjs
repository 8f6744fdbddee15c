// The shop's commands: `populate SEED USERS`, `use`, `orderAs USER`, `traffic ROUNDS` and `dumpdata`.
// Each prints JSON. See ../prisma_shop.py.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { Prisma, PrismaClient } from "./client/index.js";

const WORDS = ["Straße", "café", "東京", "مرحبا", "🐘", "o'clock", '"quoted"', "C:\\new", "NULL", "two\nlines"];
const PRICES = ["19.99", "0.1", "20", "0.000001", "9999999.99"];
const ATTRIBUTES = [{ sizes: [1, 2.5, null], origin: { city: "東京" } }, [], "text", Prisma.JsonNull, Prisma.DbNull];
const PRODUCTS = 10;
const FUTURE = new Date("2099-01-01T00:00:00Z");

const hash = (text) => createHash("sha256").update(text).digest();
const email = (number) => `user${number}@example.com`;
const cycle = (values, number) => values[number % values.length];

async function adapter(url) {
  if (url.startsWith("file:")) {
    const { PrismaBetterSqlite3 } = await import("@prisma/adapter-better-sqlite3");
    return new PrismaBetterSqlite3({ url }, { timestampFormat: process.env.TIMESTAMP_FORMAT });
  }
  const { PrismaPg } = await import("@prisma/adapter-pg");
  return new PrismaPg({ connectionString: url }, { schema: new URL(url).searchParams.get("schema") ?? undefined });
}

async function populate(db, seed, users) {
  let draws = 0;
  const random = (limit) => hash(`${seed}/${draws++}`).readUIntBE(0, 6) % limit;
  const word = () => WORDS[random(WORDS.length)];
  const pastTime = () => new Date(Date.UTC(2024, 0) + random(365 * 86_400_000));

  for (let number = 0; number < PRODUCTS; number++) {
    const data = {
      title: `${cycle(["lamp", "chair"], number)} ${word()}`,
      price: cycle(PRICES, number),
      weight: random(1000) / 7,
      barcode: 2n ** 62n + BigInt(number),
      attributes: cycle(ATTRIBUTES, number),
      tags: { connectOrCreate: ["all", word()].map((name) => ({ where: { name }, create: { name } })) },
    };
    await db.product.create({ data });
  }
  for (let number = 0; number < users; number++) {
    const sessions = [
      { token: `live${number}`, expiresAt: FUTURE },
      { token: `expired${number}`, expiresAt: pastTime() },
    ];
    const orders = ["OPEN", "PAID", "CANCELLED"].map((status) => ({
      status,
      updatedAt: pastTime(),
      items: { create: { productId: 1 + random(PRODUCTS), quantity: 1 + random(5) } },
    }));
    const data = {
      email: email(number),
      name: cycle([word(), "", null], number),
      passwordHash: hash(`password${number}`),
      active: number % 4 !== 3,
      createdAt: pastTime(),
      deletedAt: number % 4 === 3 ? pastTime() : null,
      referrerId: number ? 1 + random(number) : null,
      sessions: { create: sessions },
      orders: { create: orders },
    };
    await db.user.create({ data });
  }
  await db.order.delete({ where: { id: 3 * users } }); // leaves the ID counter ahead of the largest ID
  return null;
}

async function use(db) {
  const user = await db.user.findFirstOrThrow({ where: { email: email(0), passwordHash: hash("password0") } });
  const liveSessions = await db.session.count({ where: { expiresAt: { gt: new Date() } } });
  await db.session.create({ data: { userId: user.id, expiresAt: FUTURE } });

  const where = { title: { contains: "lamp" }, price: { gt: "0.1" }, tags: { some: { name: "all" } } };
  const products = await db.product.findMany({ where, orderBy: { id: "asc" } });
  assert.ok(products.length, "the search finds no product");
  const order = await db.$transaction(async (transaction) => {
    const items = { create: products.map((product) => ({ productId: product.id })) };
    const { id } = await transaction.order.create({ data: { userId: user.id, items } });
    return transaction.order.update({ where: { id }, data: { status: "PAID" } });
  });

  const [UNIQUE_VIOLATION, FOREIGN_KEY_VIOLATION] = [{ code: "P2002" }, { code: "P2003" }];
  await assert.rejects(db.session.create({ data: { userId: -1, expiresAt: FUTURE } }), FOREIGN_KEY_VIOLATION);
  await assert.rejects(db.tag.updateMany({ data: { name: "all" } }), UNIQUE_VIOLATION);
  return {
    live_sessions: liveSessions,
    search_hits: products.map((product) => product.title),
    order_id: order.id,
    total: Prisma.Decimal.sum(...products.map((product) => product.price)),
  };
}

function orderAs(db, userId) {
  return db.$transaction(async (transaction) => {
    await transaction.$queryRaw`SELECT set_config('app.user_id', ${String(userId)}, true)`;
    await transaction.order.create({ data: { userId, items: { create: { productId: 1 } } } });
    return transaction.order.findMany({ orderBy: { id: "asc" } });
  });
}

// The requests of customers, the back office and periodic jobs, on the rows of grow.sql.
async function traffic(db, rounds) {
  for (let round = 1; round <= rounds; round++) {
    const { id: userId } = await db.user.findUniqueOrThrow({ where: { email: email(round * 311) } });
    const productId = round * 523;
    await db.session.create({ data: { token: `round${round}`, userId, expiresAt: FUTURE } });
    await db.session.findUnique({ where: { token: `round${round}` }, include: { user: true } });

    const title = { contains: hash(String(round)).toString("hex").slice(0, 6), mode: "insensitive" };
    await db.product.findMany({ where: { title }, orderBy: { price: "asc" }, take: 20 });
    await db.product.findMany({ where: { tags: { some: { name: `tag${round}` } } }, orderBy: { price: "asc" }, take: 20 });
    await db.product.findMany({ where: { attributes: { path: ["brand"], equals: `brand${round}` } } });
    await db.product.findUnique({ where: { id: productId }, include: { tags: true } });
    await db.orderItem.count({ where: { productId } });
    await db.order.create({ data: { userId, items: { create: { productId } } } });
    const include = { items: { include: { product: true } } };
    await db.order.findMany({ where: { userId }, orderBy: { updatedAt: "desc" }, take: 10, include });
    await db.user.count({ where: { referrerId: userId } });
    await db.session.deleteMany({ where: { userId } });

    await db.user.findMany({ where: { deletedAt: null }, orderBy: { createdAt: "desc" }, take: 25 });
    await db.user.findMany({ where: { active: false } });
    await db.order.groupBy({ by: ["status"], _count: true });

    const next = await db.order.findFirstOrThrow({ where: { status: "OPEN" }, orderBy: { updatedAt: "asc" } });
    await db.order.update({ where: { id: next.id }, data: { status: "PAID" } });
    await db.session.deleteMany({ where: { expiresAt: { lt: new Date(Date.UTC(2025, 0, 1, 0, 15 * round)) } } });
  }
  return null;
}

async function dumpdata(db) {
  const byId = { orderBy: { id: "asc" } };
  // The client reads both JSON's null and SQL's NULL as null. Only a filter distinguishes them.
  const sqlNulls = await db.product.findMany({ where: { attributes: { equals: Prisma.DbNull } } });
  const products = await db.product.findMany({ ...byId, include: { tags: byId } });
  return {
    User: await db.user.findMany(byId),
    Session: (await db.session.findMany()).sort((a, b) => (a.token < b.token ? -1 : 1)),
    Product: products.map((row) => ({ ...row, attributesIsSqlNull: sqlNulls.some(({ id }) => id === row.id) })),
    Tag: await db.tag.findMany(byId),
    Order: await db.order.findMany(byId),
    OrderItem: await db.orderItem.findMany({ orderBy: [{ orderId: "asc" }, { productId: "asc" }] }),
  };
}

function encode(key, value) {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("hex");
  return typeof value === "bigint" ? value.toString() : value;
}

const [command, ...numbers] = process.argv.slice(2);
const transactionOptions = { maxWait: 60_000, timeout: 60_000 }; // for busy machines
const db = new PrismaClient({ adapter: await adapter(process.env.DATABASE_URL), transactionOptions });
try {
  console.log(JSON.stringify(await { populate, use, orderAs, traffic, dumpdata }[command](db, ...numbers.map(Number)), encode));
} catch (error) {
  console.error(error.message); // Node.js would print a line of the minified client.
  process.exitCode = 1;
} finally {
  await db.$disconnect();
}
