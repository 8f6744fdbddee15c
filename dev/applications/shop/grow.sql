-- Fills a migrated, empty PostgreSQL database for the command `traffic`. The rows are the same on every run.
SELECT setseed(0.5);

INSERT INTO "User" (email, name, password_hash, active, "createdAt", "deletedAt", "referrerId")
SELECT 'user' || n || '@example.com', initcap(left(md5('first' || n), 6) || ' ' || left(md5('last' || n), 8)),
       sha256(n::text::bytea), random() > 0.01, timestamp '2023-01-01' + n * interval '50 min',
       CASE WHEN random() < 0.03 THEN timestamp '2025-01-01' END, CASE WHEN n % 5 = 0 THEN ceil(random() * n) END
  FROM generate_series(1, 20000) n;

INSERT INTO "Session" (token, "userId", "expiresAt")
SELECT md5(n::text)::uuid, ceil(random() * 20000), timestamp '2025-01-01' + random() * interval '30 days'
  FROM generate_series(1, 30000) n;

INSERT INTO "Product" (title, price, weight, barcode, attributes)
SELECT (ARRAY['Lamp', 'Chair', 'Desk', 'Shelf'])[1 + n % 4] || ' ' || left(encode(sha256((n % 4000)::text::bytea), 'hex'), 8),
       round(random()::numeric * 500, 2), random() * 20, 4000000000000 + n,
       jsonb_build_object('brand', 'brand' || n % 800, 'sizes', jsonb_build_array(n % 7, n % 11))
  FROM generate_series(1, 20000) n;

INSERT INTO "Tag" (name) SELECT 'tag' || n FROM generate_series(1, 500) n;
INSERT INTO "_ProductToTag" SELECT 1 + n / 2, ceil(random() * 500) FROM generate_series(0, 39999) n ON CONFLICT DO NOTHING;

-- Only the newest orders are still open.
INSERT INTO "Order" ("userId", status, "updatedAt")
SELECT ceil(random() * 20000), (CASE WHEN n > 59400 THEN 'OPEN' WHEN n % 20 = 0 THEN 'CANCELLED' ELSE 'PAID' END)::"Status",
       timestamp '2023-01-01' + n * interval '17 min' + random() * interval '3 days'
  FROM generate_series(1, 60000) n;

INSERT INTO order_items ("orderId", "productId", quantity)
SELECT 1 + n / 2, ceil(random() * 20000), 1 + n % 3 FROM generate_series(0, 119999) n ON CONFLICT DO NOTHING;
