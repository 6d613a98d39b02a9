CREATE SEQUENCE IF NOT EXISTS holdfast_tokens;

-- One row per holder or waiter in lease mode. The rows of a lock, ordered by token, form its queue.
CREATE TABLE IF NOT EXISTS holdfast_locks (
    name         text COLLATE "C",
    owner        text COLLATE "C",
    label        text NOT NULL,
    max_holders  integer, -- NULL for a shared lock
    token        bigint NOT NULL,
    granted      boolean NOT NULL,
    requested_at timestamptz NOT NULL,
    expires_at   timestamptz NOT NULL,
    ttl_ms       bigint NOT NULL,
    channels     text[] NOT NULL, -- where to notify the waiter
    PRIMARY KEY (name, owner)
) WITH (vacuum_truncate = false); -- truncation would take an exclusive table lock

-- Returns a fencing token. The sequence keeps tokens increasing if the clock steps back. It is kept within 100 ms of
-- the Unix time in microseconds, so tokens also increase if a failover or restore sets the sequence back.
CREATE OR REPLACE FUNCTION holdfast_next_token() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    v_clock bigint := date_part('epoch', clock_timestamp()) * 1000000;
    v_floor bigint := v_clock - 100000;
    v_token bigint := nextval('holdfast_tokens');
BEGIN
    IF v_token < v_floor THEN
        -- Concurrent calls to setval could move the sequence backward. 1752132708 is "hold" in ASCII.
        PERFORM pg_advisory_xact_lock(1752132708, 1);
        v_token := nextval('holdfast_tokens');
        IF v_token < v_floor THEN
            v_token := setval('holdfast_tokens', v_clock);
        END IF;
    END IF;
    RETURN v_token;
END $$;

-- Serializes changes to one lock's queue until the end of the transaction, and returns the current time. The
-- transaction must be READ COMMITTED, so that its later statements see the previous change.
CREATE OR REPLACE FUNCTION holdfast_lock_queue(p_name text) RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1752132709, hashtext(p_name));
    RETURN clock_timestamp();
END $$;

-- Removes expired entries from a locked queue, then grants the lock to the waiters that fit and notifies them.
-- Renewals do not lock the queue, so an entry counts until it has been deleted, even if it appears to have expired.
CREATE OR REPLACE FUNCTION holdfast_advance(p_name text, p_now timestamptz) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    v_entry record;
    v_position integer := 0;
    v_limit integer;
BEGIN
    DELETE FROM holdfast_locks WHERE name = p_name AND expires_at <= p_now;
    FOR v_entry IN
        SELECT owner, max_holders, granted, channels FROM holdfast_locks WHERE name = p_name ORDER BY token
    LOOP
        v_position := v_position + 1;
        v_limit := least(v_limit, v_entry.max_holders);
        EXIT WHEN v_position > v_limit;
        CONTINUE WHEN v_entry.granted;
        UPDATE holdfast_locks SET granted = true WHERE name = p_name AND owner = v_entry.owner;
        PERFORM pg_notify(channel, v_entry.owner) FROM unnest(v_entry.channels) AS channel;
    END LOOP;
END $$;

-- Creates or extends the owner's entry, and returns whether it holds the lock and its token. If it does not hold the
-- lock, the other results describe the entries ahead: the first label, the number of waiters, and the earliest expiry.
--
-- The planner settings keep plans that were cached while the table was nearly empty from scanning all of it later.
CREATE OR REPLACE FUNCTION holdfast_acquire(
    p_name text, p_owner text, p_label text, p_limit integer, p_ttl_ms bigint, p_wait boolean, p_channel text,
    OUT r_granted boolean, OUT r_token bigint, OUT r_holder text, OUT r_waiters integer, OUT r_expires_in_ms bigint
) LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    v_now timestamptz := holdfast_lock_queue(p_name);
    v_expiry timestamptz := v_now + p_ttl_ms * interval '1 millisecond';
    v_last_token bigint;
    v_limit integer;
BEGIN
    r_granted := true;
    IF EXISTS (SELECT FROM holdfast_locks WHERE name = p_name) THEN
        PERFORM holdfast_advance(p_name, v_now);
        UPDATE holdfast_locks
        SET expires_at = greatest(expires_at, v_expiry), ttl_ms = p_ttl_ms,
            channels = array_remove(channels, p_channel) || p_channel
        WHERE name = p_name AND owner = p_owner
        RETURNING token, granted, max_holders INTO r_token, r_granted, v_limit;
        IF NOT FOUND THEN
            SELECT (count(*) < least(min(max_holders), p_limit)) IS NOT FALSE, max(token) INTO r_granted, v_last_token
            FROM holdfast_locks WHERE name = p_name;
        ELSIF v_limit IS DISTINCT FROM p_limit THEN
            RAISE invalid_parameter_value;
        ELSIF NOT r_granted AND NOT p_wait THEN
            PERFORM holdfast_release(p_name, p_owner, 0, 0);
        END IF;
    END IF;

    IF r_token IS NULL AND (r_granted OR p_wait) THEN
        r_token := greatest(holdfast_next_token(), v_last_token + 1);
        INSERT INTO holdfast_locks
        VALUES (p_name, p_owner, p_label, p_limit, r_token, r_granted, v_now, v_expiry, p_ttl_ms, ARRAY[p_channel]);
    END IF;

    IF NOT r_granted THEN
        SELECT (array_agg(label ORDER BY token) FILTER (WHERE granted))[1], count(*) FILTER (WHERE NOT granted),
            ceil(date_part('epoch', min(expires_at) - v_now) * 1000)
        INTO r_holder, r_waiters, r_expires_in_ms
        FROM holdfast_locks WHERE name = p_name AND (r_token IS NULL OR token < r_token);
    END IF;
END $$;

-- Removes the owner's entry and returns whether there was one. A p_token of 0 matches any token. With a positive
-- delay, a hold passes to a random owner instead and expires after the delay.
CREATE OR REPLACE FUNCTION holdfast_release(p_name text, p_owner text, p_token bigint, p_delay_ms bigint)
RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    v_now timestamptz := holdfast_lock_queue(p_name);
    v_released boolean;
BEGIN
    IF p_delay_ms > 0 THEN
        UPDATE holdfast_locks
        SET owner = left('released-' || replace(gen_random_uuid()::text, '-', ''), 32),
            expires_at = v_now + p_delay_ms * interval '1 millisecond'
        WHERE name = p_name AND owner = p_owner AND p_token IN (0, token) AND expires_at > v_now AND granted;
        IF FOUND THEN
            PERFORM pg_notify(channel, owner) FROM holdfast_locks, unnest(channels) AS channel
            WHERE name = p_name AND NOT granted;
            RETURN true;
        END IF;
    END IF;

    DELETE FROM holdfast_locks WHERE name = p_name AND owner = p_owner AND p_token IN (0, token) AND expires_at > v_now;
    v_released := FOUND;
    IF EXISTS (SELECT FROM holdfast_locks WHERE name = p_name) THEN
        PERFORM holdfast_advance(p_name, v_now);
    END IF;
    RETURN v_released;
END $$;
