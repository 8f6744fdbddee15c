CREATE TABLE orders (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    customer text NOT NULL
);

CREATE FUNCTION greeting(customer text) RETURNS text LANGUAGE sql AS $$
    SELECT replace('Thank you, ${name}!', '${name}', customer)
$$;
