"""A multi-tenant board whose tenants have a unique name."""

BOARD = """
CREATE TABLE team (id serial PRIMARY KEY, subdomain text NOT NULL UNIQUE);
CREATE TABLE person (id serial PRIMARY KEY, team int REFERENCES team, name text);
CREATE TABLE label (id serial PRIMARY KEY, team int NOT NULL REFERENCES team, name text);
CREATE TABLE card (
    id bigserial PRIMARY KEY, team int NOT NULL REFERENCES team, author int REFERENCES person, title text
);
"""
LATER_MIGRATION = """
CREATE TABLE token (id serial PRIMARY KEY, team int NOT NULL REFERENCES team ON DELETE CASCADE);
ALTER TABLE team ADD billing_code text;
CREATE UNIQUE INDEX team_billing_code ON team (billing_code);
"""
