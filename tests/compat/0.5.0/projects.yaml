# The files of each application before `matriarch init`, by engine. PGHOST supplies the server's address.
sqlite:
  env:
    .env: DATABASE_URL=file:./app.db
    migrations/001_tags.sql: CREATE TABLE tag (name text PRIMARY KEY);
  env-local:  # init saves the path as a default in matriarch.env.
    .env.local: DATABASE_URL=file:./app.db
postgresql:
  env:
    .env: DATABASE_URL=postgresql://app@/shop
  env-local:  # init copies the URL to .matriarch/database-url.
    .env.local: DATABASE_URL=postgresql://app@/shop
  direct-url:  # matriarch.env refers to DIRECT_URL, and overrides DATABASE_URL in .env.
    .env: |
      DATABASE_URL=postgresql://app@/pooled
      DIRECT_URL=postgresql://app@/shop
    prisma/schema.prisma: |
      datasource db {
        provider  = "postgresql"
        url       = env("DATABASE_URL")
        directUrl = env("DIRECT_URL")
      }
