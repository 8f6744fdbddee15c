"""An application's migration history."""

from __future__ import annotations

HISTORY = (
    """CREATE TABLE member (name text PRIMARY KEY, email text UNIQUE, created timestamptz DEFAULT CURRENT_TIMESTAMP);
       INSERT INTO member (name) VALUES ('admin');
       CREATE TABLE plan (id serial PRIMARY KEY, name text); CREATE TABLE quota (plan int REFERENCES plan, n float)""",
    "INSERT INTO plan (name) VALUES ('free'), ('team'); INSERT INTO quota VALUES (1, 0), (2, 0)",
    "UPDATE quota SET n = random()",
    """CREATE TABLE team (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), slug text);
       CREATE TABLE seat (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, team uuid REFERENCES team ON DELETE CASCADE);
       DO $$ DECLARE created uuid; BEGIN
           INSERT INTO team (slug) VALUES (md5(random()::text)) RETURNING id INTO created;
           INSERT INTO seat (team) VALUES (created);
       END $$""",
    "CREATE UNIQUE INDEX CONCURRENTLY ON team (slug)",
    "ALTER TABLE quota ADD PRIMARY KEY (plan)",
)
