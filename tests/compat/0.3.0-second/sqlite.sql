-- The database in the SQLite backups.
PRAGMA journal_mode = WAL;
PRAGMA user_version = 7;
CREATE TABLE note (id integer PRIMARY KEY AUTOINCREMENT, body text, value);
CREATE INDEX note_by_body ON note (body);
CREATE VIRTUAL TABLE note_search USING fts5(body);
CREATE TRIGGER note_added AFTER INSERT ON note BEGIN INSERT INTO note_search (rowid, body) VALUES (new.id, new.body); END;
INSERT INTO note VALUES (1, 'Größe', 9223372036854775807), (5, 'second note', x'00ff'), (6, CAST(x'ff' AS text), 0.5), (90, '', NULL);
DELETE FROM note WHERE id = 90;
