-- What release 0.8.0 created in PostgreSQL, with one marker.
CREATE SCHEMA althing;
GRANT USAGE ON SCHEMA althing TO PUBLIC;
CREATE TABLE althing.branches (xid text COLLATE "C" PRIMARY KEY);
CREATE PROCEDURE althing.mark(branch text, can_finish bool) LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$ BEGIN
    IF NOT can_finish THEN RAISE 'Althing could not finish this branch: the resource has another server or database, or a user that may not SET ROLE to this role';
    ELSIF NOT current_setting('transaction_read_only')::bool THEN
        INSERT INTO althing.branches SELECT branch FROM pg_advisory_xact_lock(hashtextextended(branch, 0));
    END IF;
END $$;
GRANT EXECUTE ON PROCEDURE althing.mark TO PUBLIC;
CREATE FUNCTION althing.settle(branch text) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
    IF (current_setting('application_name') = split_part(branch, ':', 1) OR current_setting('althing.branch', true) = branch) IS NOT TRUE THEN
        IF current_setting('application_name') LIKE 'althing-%' OR NOT EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation = (
            SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = 'information_schema' AND relname = 'sql_sizing'))
        THEN RAISE 'Althing did not begin this transaction: a COMMIT or ROLLBACK has ended the branch';
        END IF;
    END IF;
    SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL role TO DEFAULT; RETURN true;
END $$;
CREATE FUNCTION althing.seal(branch text, keys text[], can_finish bool) RETURNS text LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$ BEGIN
    IF can_finish IS NOT TRUE THEN RAISE 'Althing could not finish this branch: the resource has another server or database, or a user that may not SET ROLE to this role';
    ELSIF current_setting('transaction_read_only')::bool THEN RETURN NULL;
    END IF;
    INSERT INTO althing.branches SELECT unnest(branch || keys) FROM pg_advisory_xact_lock(hashtextextended(branch, 0));
    RETURN split_part(branch, ':', 1) || '/' || pg_current_xact_id()::text;
END $$;
GRANT EXECUTE ON FUNCTION althing.settle, althing.seal TO PUBLIC;
INSERT INTO althing.branches VALUES ('althing-0123456789abcdef-2-1-0:stored');
