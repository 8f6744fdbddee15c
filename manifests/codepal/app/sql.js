// Usage: node sql.js STATEMENT
// Runs one SQL statement as the application, and prints its rows.
import { prisma } from "./database.js";

const text = (value) => (value instanceof Date ? value.toISOString() : String(value));

try {
  for (const row of await prisma.$queryRawUnsafe(process.argv[2])) {
    console.log(Object.values(row).map(text).join("\t"));
  }
} catch (error) {
  // Prisma's message begins with the call that failed, and ends with the cause.
  console.error("failed:", error.message.trim().split("\n").at(-1));
  process.exitCode = 1;
} finally {
  await prisma.$disconnect();
}
