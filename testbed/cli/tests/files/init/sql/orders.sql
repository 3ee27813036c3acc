create table orders as select 'Ä' as name;
