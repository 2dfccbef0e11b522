-- What releases 0.6.0 and 0.7.0 created in PostgreSQL, with one marker.
CREATE SCHEMA althing;
GRANT USAGE ON SCHEMA althing TO PUBLIC;
CREATE TABLE althing.branches (xid text COLLATE "C" PRIMARY KEY);
CREATE PROCEDURE althing.mark(branch text, can_finish bool) LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$ BEGIN
    IF NOT can_finish THEN RAISE 'Althing could not finish this branch: the resource has another database, or a user that is no member of this role';
    ELSIF NOT current_setting('transaction_read_only')::bool THEN
        INSERT INTO althing.branches SELECT branch FROM pg_advisory_xact_lock(hashtextextended(branch, 0));
    END IF;
END $$;
GRANT EXECUTE ON PROCEDURE althing.mark TO PUBLIC;
INSERT INTO althing.branches VALUES ('althing-0123456789abcdef-2-1-0:stored');
