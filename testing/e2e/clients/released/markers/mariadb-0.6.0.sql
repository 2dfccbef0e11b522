-- What releases 0.6.0 to 0.8.0 created in MariaDB and MySQL, with one marker.
CREATE TABLE althing_branches (xid VARBINARY(130) PRIMARY KEY) ENGINE = InnoDB;
INSERT INTO althing_branches VALUES ('althing-0123456789abcdef-2-1-1:stored');
