"""How to apply advice that changes the schema: always through one new migration.

A change that is also made by hand fails the next deploy, and so does an edit of a migration that was applied.
"""

ADD_INDEX = (
    "Create it in a new migration, and not by hand. If a tool such as Prisma generates your migrations, declare the "
    "index in its schema instead."
)
DROP_INDEX = (
    "Drop it in a new migration, and not by hand. If a tool such as Prisma generates your migrations, remove the "
    "index from its schema instead."
)
