#!/bin/sh
# Creates the database at the first start. Any password is accepted.
set -e
if [ "$(id -u)" = 0 ]; then
    install -d -m 700 "$PGDATA"
    chown -R postgres:postgres "$PGDATA"
    exec gosu postgres "$0" "$@"
fi

# The mark comes last, so that a start which was cut short is repeated.
export PGUSER="${POSTGRES_USER:-postgres}" PGDATABASE="${POSTGRES_DB:-postgres}"
if [ ! -e "$PGDATA/complete" ]; then
    find "$PGDATA" -mindepth 1 -delete
    initdb --username "$PGUSER" --auth trust
    echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"

    pg_ctl start --options "-c listen_addresses=''"
    [ "$PGDATABASE" = postgres ] || createdb
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || psql --set ON_ERROR_STOP=1 --file "$script"
    done
    pg_ctl stop

    sync && touch "$PGDATA/complete" && sync
fi
exec "$@" -c 'listen_addresses=*'
