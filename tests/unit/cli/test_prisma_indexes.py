import pytest

from matriarch.cli.prisma_indexes import parse_models, schema_change

SCHEMA = """
model Archived {
  id Int @id
  @@map("notes")
  @@schema("archive")
}
model Note {
  id      Int    @id // @map("wrong")
  data    Json   @default("{}")
  link    String @default("https://example.com") @map(name: "the link")
  ownerId Int    @map("owner_id")

  @@index([ownerId, id(sort: Desc)])
  @@index([link], map: "by_link")
  @@map("notes")
}
"""
CREATE = 'CREATE INDEX CONCURRENTLY ON "public"."notes"'
TRIGRAMS = "CREATE EXTENSION IF NOT EXISTS pg_trgm;"


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (f"{CREATE} (id, owner_id DESC);", "Note: @@index([id, ownerId(sort: Desc)])"),
        (f"{CREATE} (owner_id, id);", 'Note: @@index([ownerId, id], map: "notes_owner_id_id_idx2")'),
        ('CREATE INDEX "notes_id_idx2" ON "notes" ("id");', 'Note: @@index([id], map: "notes_id_idx2")'),
        (f"{CREATE} USING gin (data jsonb_path_ops);", "Note: @@index([data(ops: JsonbPathOps)], type: Gin)"),
        (
            f'{TRIGRAMS} {CREATE} USING gin ("the link" "public".gin_trgm_ops);',
            f'Note: @@index([link(ops: raw("gin_trgm_ops"))], type: Gin), after a migration with {TRIGRAMS}',
        ),
        ('CREATE INDEX ON "archive"."notes" (id);', "Archived: @@index([id])"),
        ('CREATE INDEX "notes_id_idx" ON "notes" ("id");', "Note: @@index([id])"),
        ('DROP INDEX CONCURRENTLY "public"."notes_owner_id_id_idx";', "Note: @@index([ownerId, id(sort: Desc)])"),
        ('DROP INDEX CONCURRENTLY IF EXISTS "public"."by_link";', 'Note: @@index([link], map: "by_link")'),
        (f"{CREATE} (lower(id));", None),
        (f"{CREATE} (id) WHERE data IS NULL;", None),
        (f"{CREATE} (id DESC NULLS LAST);", None),
        (f"{CREATE} USING hnsw (data vector_l2_ops);", None),
        (f"{CREATE} (unknown);", None),
        ('CREATE INDEX ON "public"."Note" (id);', None),
        ("VACUUM;", None),
    ],
)
def test_advice_uses_the_names_of_the_schema(sql, expected, newline):
    change = schema_change(sql, parse_models(SCHEMA.replace("\n", newline)))
    assert (change and change.partition(" model ")[2]) == expected
