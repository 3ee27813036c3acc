create table numbers (number bigint primary key);
