// Upserts, nested writes and cascades with the shop's generated client. Run it in that client's folder.
import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient } from "./client/index.js";

const adapter = new PrismaPg({ connectionString: process.env.DATABASE_URL });
const db = new PrismaClient({ adapter, transactionOptions: { maxWait: 60_000, timeout: 60_000 } });
const at = new Date("2030-01-01T00:00:00Z");
const email = "new@example.com";
const person = { email, passwordHash: Buffer.from("x"), createdAt: at };
const item = (orderId, productId) => ({ orderId_productId: { orderId, productId } });
const more = { quantity: { increment: 1 } };

for (const name of ["inserted", "updated"]) {
  const { id: userId } = await db.user.upsert({ where: { email }, create: person, update: { name } });
  const session = { token: "t", userId, expiresAt: new Date(0) };
  await db.session.upsert({ where: { token: "t" }, create: session, update: { expiresAt: at } });
  await db.orderItem.upsert({ where: item(1, 7), create: { orderId: 1, productId: 7 }, update: more });
  const order = { id: 500, userId, status: "PAID", updatedAt: at };
  await db.order.upsert({ where: { id: 500 }, create: order, update: { status: "CANCELLED", updatedAt: at } });
  const items = { upsert: { where: item(2, 8), create: { product: { connect: { id: 8 } } }, update: more } };
  await db.order.update({ where: { id: 2 }, data: { updatedAt: at, items } });
}
const lines = { createMany: { data: [{ productId: 1 }, { productId: 2 }, { productId: 2 }], skipDuplicates: true } };
const orders = { create: [1, 2, 3].map(() => ({ updatedAt: at, items: lines })) };
await db.user.update({ where: { email }, data: { name: "buyer", orders }, include: { orders: { include: { items: true } } } });
await db.order.updateMany({ where: { items: { some: { product: { id: 2 } } } }, data: { status: "PAID", updatedAt: at } });

// From a sharded table to a sharded one, and from a reference table to a sharded one.
await db.$transaction([db.order.deleteMany({ where: { userId: 2 } }), db.user.delete({ where: { id: 2 } })]);
await db.$disconnect();
