-- Version 1 of what a cluster stores in PostgreSQL. `{schema}` stands for the quoted name of its schema.
--
-- Each request is one call of a procedure, which commits before it returns. So the server holds no lock while it waits
-- for a broker to send or to receive, and nothing depends on the session.

create table {schema}.logmq_format (version integer primary key);
insert into {schema}.logmq_format values (1);

-- While any transaction in the database stays open, PostgreSQL keeps all old versions of a row. In the next two tables
-- the revision is part of the index, so a backward scan finds the current version first, however many there are.
-- Vacuum does not truncate them, which would lock them and give away space that they soon need again.

-- One row: the number of transactions that have changed keys.
create table {schema}.counter (revision bigint primary key) with (vacuum_truncate = false);
insert into {schema}.counter values (0);

-- One row for each key.
create table {schema}.keys (
    id bytea,
    revision bigint,
    key bytea not null,
    value bytea not null,
    primary key (id, revision)
) with (vacuum_truncate = false);

-- `expires` is by the clock of `server`.
create table {schema}.leases (
    key bytea primary key,
    duration interval not null,
    expires timestamptz not null,
    server text not null
) with (vacuum_truncate = false);

-- Without compression, a range can be read without the bytes before it.
create table {schema}.objects (name text collate "C" primary key, data bytea not null);
alter table {schema}.objects alter data set storage external;

-- What all requests share ---------------------------------------------------------------------------------------------

-- An entry of an index is limited to 2,704 bytes, and a key is not.
create function {schema}.id_of(key bytea) returns bytea language sql immutable as $$
    select case when length(key) <= 1024 then key else substr(key, 1, 1024) || sha256(key) end
$$;

create function {schema}.last_revision() returns bigint language plpgsql stable as $$
begin
    return (select revision from {schema}.counter order by revision desc limit 1);
end $$;

create function {schema}.revision_of(wanted bytea) returns bigint language plpgsql stable as $$
begin
    return coalesce(
        (select revision from {schema}.keys where id = {schema}.id_of(wanted) order by revision desc limit 1), 0
    );
end $$;

-- Changes with a restart or a failover, and when the tables are restored from a dump.
create function {schema}.server_token() returns text language sql stable as $$
    select extract(epoch from pg_postmaster_start_time())::text || '/' || '{schema}.keys'::regclass::oid::text
$$;

-- Likewise, but survives a restart, unless the provider withholds these functions.
create function {schema}.timeline() returns text language plpgsql as $$
begin
    return concat_ws(
        '/',
        (pg_control_system()).system_identifier,
        left(pg_walfile_name(pg_current_wal_lsn()), 8),
        '{schema}.keys'::regclass::oid
    );
exception when insufficient_privilege or feature_not_supported or object_not_in_prerequisite_state then
    return {schema}.server_token();
end $$;

-- Sets up the transaction, and refuses it unless this is the server that the caller knows, with all that it has seen.
create procedure {schema}.enter(token text, seen bigint) language plpgsql as $$
declare
    ignored text;  -- an assignment is much cheaper than `perform`
begin
    if current_setting('transaction_read_only')::boolean then
        raise read_only_sql_transaction;
    end if;
    if current_setting('transaction_isolation') <> 'read committed' then
        commit;
        set transaction isolation level read committed;
    end if;
    if current_setting('synchronous_commit') not in ('on', 'remote_apply') then
        ignored := set_config('synchronous_commit', 'on', true);
    end if;
    ignored := set_config('client_min_messages', 'warning', true);  -- a cancelled wait for a standby only warns
    ignored := set_config('lock_timeout', '2s', true);

    -- Tables with few rows may have many old versions, which the planner does not count.
    ignored := set_config('enable_seqscan', 'off', true);
    ignored := set_config('enable_bitmapscan', 'off', true);
    ignored := set_config('plan_cache_mode', 'force_generic_plan', true);
    ignored := set_config('jit', 'off', true);

    if token is distinct from {schema}.server_token() or {schema}.last_revision() < seen then
        raise 'the server has restarted or has been replaced' using errcode = 'LQ001';
    end if;
end $$;

-- Transactions on keys run one at a time, so revisions have no gaps and are in the order of their commits.
create function {schema}.lock_keys() returns void language sql as $$
    select pg_advisory_xact_lock('{schema}.keys'::regclass::oid::integer, 0)
$$;

-- Limits how many write objects at a time. While a synchronous standby is away, commits wait for it even after their
-- brokers have hung up, and repeated attempts would use up the server's connections.
create function {schema}.limit_writers() returns void language plpgsql as $$
declare
    class integer := '{schema}.objects'::regclass::oid::integer;
begin
    for number in 0 .. 11 loop
        if pg_try_advisory_xact_lock(class, number) then
            return;
        end if;
    end loop;
    perform pg_advisory_xact_lock(class, pg_backend_pid() % 12);
end $$;

-- Keys ----------------------------------------------------------------------------------------------------------------

-- The caller has locked the keys. A null value deletes its key. Returns the new revision.
create function {schema}.write_keys(changed bytea[], new_values bytea[]) returns bigint language plpgsql as $$
declare
    latest bigint := {schema}.last_revision() + 1;
    former bigint;
begin
    update {schema}.counter set revision = latest where revision = latest - 1;
    for i in 1 .. cardinality(changed) loop
        former := {schema}.revision_of(changed[i]);
        if new_values[i] is null then
            delete from {schema}.keys where id = {schema}.id_of(changed[i]) and revision = former;
            delete from {schema}.leases where key = changed[i];
        elsif former = 0 then
            insert into {schema}.keys values ({schema}.id_of(changed[i]), latest, changed[i], new_values[i]);
        else
            update {schema}.keys set revision = latest, value = new_values[i]
            where id = {schema}.id_of(changed[i]) and revision = former;
        end if;
    end loop;
    return latest;
end $$;

-- Deletes the keys whose leases have expired. A lease starts again if the server has changed or its clock was set back.
create procedure {schema}.expire_leases(token text) language plpgsql as $$
declare
    expired bytea[];
begin
    perform from {schema}.leases where server <> token or clock_timestamp() not between expires - duration and expires;
    if not found then
        return;
    end if;

    perform {schema}.lock_keys();
    update {schema}.leases set server = token, expires = clock_timestamp() + duration
    where server <> token or clock_timestamp() < expires - duration;
    expired := array(select key from {schema}.leases where expires < clock_timestamp() for update);
    if cardinality(expired) > 0 then
        perform {schema}.write_keys(expired, '{}');
    end if;
end $$;

create procedure {schema}.read_key(
    token text, seen bigint, wanted bytea, inout content bytea = null, inout its_revision bigint = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    if exists (select from {schema}.leases where key = wanted) then
        call {schema}.expire_leases(token);
    end if;
    select value, revision into content, its_revision from {schema}.keys where id = {schema}.id_of(wanted)
    order by revision desc limit 1;
    commit;
end $$;

-- One snapshot of the keys with these prefixes, or only `latest` if that is still `unless_revision`.
create procedure {schema}.read_keys(
    token text, seen bigint, prefixes bytea[], unless_revision bigint,
    inout latest bigint = null, inout names bytea[] = null, inout contents bytea[] = null,
    inout revisions bigint[] = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    if unless_revision is null then  -- the frequent poll leaves this to the other reads
        call {schema}.expire_leases(token);
    end if;
    latest := {schema}.last_revision();
    if latest is distinct from unless_revision then
        -- Each step looks up the preceding key, and so skips the old versions of this one.
        with recursive walk (start, id, key, value, revision) as (
            select prefix, prefix || decode('ff', 'hex'), null::bytea, null::bytea, null::bigint
            from unnest(prefixes) prefix
            union all
            select walk.start, step.* from walk, lateral (
                select id, key, value, revision from {schema}.keys where id >= walk.start and id < walk.id
                order by id desc, revision desc limit 1
            ) step
        )
        select {schema}.last_revision(), array_agg(key), array_agg(value), array_agg(revision)
        into latest, names, contents, revisions from walk where key is not null;
    end if;
    commit;
end $$;

-- Changes keys, and writes an object unless its name is null. If a key does not have the expected revision, it does
-- neither, and `latest` stays null.
create procedure {schema}.commit_keys(
    token text, seen bigint, compared bytea[], expected bigint[], changed bytea[], new_values bytea[],
    object_name text, content bytea, inout latest bigint = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    perform {schema}.lock_keys();
    for i in 1 .. cardinality(compared) loop
        if {schema}.revision_of(compared[i]) <> expected[i] then
            commit;
            return;
        end if;
    end loop;
    if object_name is not null then
        insert into {schema}.objects values (object_name, content) on conflict do nothing;
    end if;
    latest := {schema}.write_keys(changed, new_values);
    commit;
end $$;

create procedure {schema}.announce(
    token text, seen bigint, announced bytea, content bytea, lasts interval, inout latest bigint = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    perform {schema}.lock_keys();
    latest := {schema}.write_keys(array[announced], array[content]);
    delete from {schema}.leases where key = announced;
    insert into {schema}.leases values (announced, lasts, clock_timestamp() + lasts, token);
    commit;
end $$;

create procedure {schema}.renew_lease(
    token text, seen bigint, announced bytea, inout is_renewed boolean = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    update {schema}.leases set server = token, expires = clock_timestamp() + duration where key = announced;
    is_renewed := found;
    commit;
end $$;

create procedure {schema}.read_lease(
    token text, seen bigint, announced bytea, inout left_s double precision = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    call {schema}.expire_leases(token);
    select extract(epoch from expires - clock_timestamp()) into left_s from {schema}.leases where key = announced;
    commit;
end $$;

-- Objects -------------------------------------------------------------------------------------------------------------

create procedure {schema}.put_object(token text, seen bigint, wanted text, content bytea) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    perform {schema}.limit_writers();
    insert into {schema}.objects values (wanted, content) on conflict (name) do update set data = excluded.data;
    commit;
end $$;

-- One range of each object, or null if it is missing.
create procedure {schema}.read_objects(
    token text, seen bigint, names text[], starts integer[], sizes integer[], inout contents bytea[] = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    for i in 1 .. cardinality(names) loop
        contents[i] := (select substr(data, starts[i] + 1, sizes[i]) from {schema}.objects where name = names[i]);
    end loop;
    commit;
end $$;

create procedure {schema}.list_objects(
    token text, seen bigint, start text, stop text, count_max integer, inout names text[] = null
) language plpgsql as $$
begin
    call {schema}.enter(token, seen);
    names := array(select name from {schema}.objects where name >= start and name < stop order by name limit count_max);
    commit;
end $$;

-- Deletes the first `done_count` of the objects. It stops after `size_max` bytes, since the time grows with the size.
create procedure {schema}.delete_objects(
    token text, seen bigint, names text[], size_max bigint, inout done_count integer = null
) language plpgsql as $$
declare
    size integer;
    total bigint := 0;
begin
    call {schema}.enter(token, seen);
    perform {schema}.limit_writers();
    done_count := 0;
    while done_count < cardinality(names) and total < size_max loop
        done_count := done_count + 1;
        delete from {schema}.objects where name = names[done_count] returning length(data) into size;
        total := total + coalesce(size, 0);
    end loop;
    commit;
end $$;
