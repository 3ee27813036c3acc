create table if not exists prices (item text primary key, price bigint, version bigserial);
create table if not exists orders (id bigint primary key, shipped boolean default false);
create table if not exists outbox (id bigint primary key);
create table if not exists charges (id text primary key, amount bigint);
create table if not exists leases (name text primary key, owner bigint, ms bigint, expires float8);
