// The settings of `npx prisma`. The application itself connects in database.js.
import { defineConfig } from "prisma/config";

// Migrations bypass the pooler, because their lock belongs to a session.
const url = process.env.DIRECT_URL ?? process.env.DATABASE_URL;
const isSqlite = url?.startsWith("file:");

export default defineConfig({
  schema: isSqlite ? "prisma/sqlite.prisma" : "prisma/postgresql.prisma",
  migrations: { path: isSqlite ? "../development/migrations" : "../production/migrations" },
  datasource: { url, shadowDatabaseUrl: process.env.SHADOW_DATABASE_URL },
});
