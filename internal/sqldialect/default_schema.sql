WITH session AS (
    -- A path is explicit if the client has set it. The default one differs between users.
    SELECT current_schemas(false)::text[] AS path, source IN ('client', 'session') AS explicit
    FROM pg_settings WHERE name = 'search_path'
), objects AS (
    SELECT nspname::text AS schema, relname, c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relname IN ('holdfast_locks', 'holdfast_tokens', 'holdfast_once')
), stores AS (
    SELECT schema, locks.oid, array_position(path, schema) AS place
    FROM objects AS locks JOIN objects AS tokens USING (schema), session
    WHERE locks.relname = 'holdfast_locks' AND tokens.relname = 'holdfast_tokens'
), candidates AS (
    -- A client whose path has public shares the store that a client without a path has created.
    SELECT array_agg(schema ORDER BY oid) AS by_age,
        (array_agg(schema ORDER BY place) FILTER (WHERE place > 0))[1] AS first_on_path,
        count(place) FILTER (WHERE schema <> 'holdfast') AS others_on_path
    FROM stores, session
    WHERE NOT explicit OR place > 0
        OR schema = 'holdfast' AND 'public' = ANY (path) AND NOT EXISTS (SELECT FROM stores WHERE place > 0)
)
SELECT CASE
    -- Of several lock tables, only the oldest will do, because running clients may hold locks in it. A restore can
    -- change which that is, so the path must agree. A personal schema is not on other users' paths.
    WHEN cardinality(by_age) = 1
        OR by_age[1] = first_on_path AND (explicit OR first_on_path <> current_user)
        OR by_age[1] = 'holdfast' AND others_on_path = 0 THEN by_age[1]
    WHEN cardinality(by_age) > 1 THEN NULL
    -- A new store gets its own schema, because the application's migration tool would drop its tables. Part of a store,
    -- such as a table of results, keeps it where it was. Privileges do not count, or two users would get two stores.
    WHEN NOT explicit AND (SELECT coalesce(bool_or(schema = 'holdfast'), true) FROM objects) THEN 'holdfast'
    ELSE current_schema()::text
END, by_age
FROM candidates, session
