-- No constraint or row lock protects these tables, so that the example depends on Holdfast alone.
CREATE TABLE stock (sku text PRIMARY KEY, quantity int NOT NULL);
CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY, sku text NOT NULL);
CREATE TABLE payments (id bigint GENERATED ALWAYS AS IDENTITY, message_id text NOT NULL);

INSERT INTO stock VALUES ('book', 10);
