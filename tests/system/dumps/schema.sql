-- The tables of Nacos that an import reads or reports. `:contents` is JSON, with a text for each name.
CREATE TABLE config_info (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    data_id varchar(255) NOT NULL,
    group_id varchar(255),
    content text NOT NULL,
    md5 varchar(32),
    gmt_create timestamp DEFAULT '2026-01-01',
    gmt_modified timestamp,
    src_user text,
    src_ip varchar(20),
    app_name varchar(128),
    tenant_id varchar(128) DEFAULT '',
    c_desc varchar(256),
    c_use varchar(64),
    effect varchar(64),
    type varchar(64),
    c_schema text,
    encrypted_data_key text
);
COMMENT ON TABLE config_info IS 'it''s in C:\';
GRANT SELECT, INSERT ON config_info TO PUBLIC;
INSERT INTO config_info (data_id, group_id, content, md5, tenant_id, c_desc)
SELECT key, 'SHOP', value, md5(value), 'prod', 'in C:\new' FROM json_each_text(:'contents');

CREATE TABLE tenant_info (id bigint, kp text, tenant_id text, tenant_name text, tenant_desc text);
INSERT INTO tenant_info VALUES (1, '1', 'prod', '生产', NULL);

CREATE TABLE config_info_gray (id bigint);
CREATE TABLE config_tags_relation (id bigint, tag_name text);
INSERT INTO config_tags_relation VALUES (1, 'ann''s; \');
