"""A small database that can be sharded by its customers."""

SHOP = """
CREATE TABLE country (code text PRIMARY KEY);
CREATE TABLE customer (id serial PRIMARY KEY, name text);
CREATE TABLE orders (customer int REFERENCES customer, id bigserial, note text, PRIMARY KEY (customer, id));
INSERT INTO country VALUES ('de'), ('fr');
INSERT INTO customer (name) SELECT 'customer ' || n FROM generate_series(1, 50) n;
INSERT INTO orders (customer, note) SELECT 1 + n % 50, md5(n::text) FROM generate_series(1, 2000) n;
ANALYZE country, customer, orders;
"""
ORDERS = "SELECT o.id, name, note FROM orders o JOIN customer c ON c.id = o.customer ORDER BY o.id"
