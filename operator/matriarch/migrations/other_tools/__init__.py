"""Migrate with the project's own tool, such as Alembic, Django or Prisma 8, without Kubernetes."""
