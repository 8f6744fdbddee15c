-- Old rows violate NOT VALID constraints, foreign keys form a cycle, and sequences stand alone.
-- [owner]
CREATE SEQUENCE invoice_number START 1000;
CREATE SEQUENCE falling INCREMENT -2;
CREATE SEQUENCE unused START 7;
CREATE SEQUENCE rewound;
SELECT nextval('falling'), nextval('falling'), setval('rewound', 50, false);
CREATE TABLE team (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, leader int);
CREATE TABLE member (id serial PRIMARY KEY, team int NOT NULL REFERENCES team ON DELETE CASCADE, seat int UNIQUE DEFERRABLE);
INSERT INTO team (leader) VALUES (1);
INSERT INTO member (team, seat) VALUES (1, 1), (1, 2);
ALTER TABLE team ADD FOREIGN KEY (leader) REFERENCES member;
CREATE TABLE invoice (number text PRIMARY KEY DEFAULT 'no. ' || nextval('invoice_number'), code text, member int);
INSERT INTO invoice (code, member) VALUES ('OLD', 99), ('new', 1);
ALTER TABLE invoice ADD CONSTRAINT lower_case CHECK (code = lower(code)) NOT VALID;
COMMENT ON CONSTRAINT lower_case ON invoice IS 'for new rows';
ALTER TABLE invoice ADD FOREIGN KEY (member) REFERENCES member ON DELETE SET NULL NOT VALID;
-- [writes]
INSERT INTO invoice (code) VALUES (nextval('falling'));
INSERT INTO member (team, seat) VALUES (1, 3);
-- [mistake]
DELETE FROM team;
