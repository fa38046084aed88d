"""Exports one table in every way that PostgreSQL and MariaDB offer, and records their versions.

Run it in this directory. psql and mysql must reach scratch servers on this machine without options
(see PGHOST and ~/.my.cnf). The script replaces their database "shop".
"""
import json
import os
import shutil
import subprocess
import tempfile

NAMES = ["plain", None, "", "NULL", "\\N", "a\tb", "a\nb", "a\rb", "a\r\nb", "CORP\\tom", "C:\\new\\", '27" screen',
         '"quoted"', "it's", "a,b;c|d", " padded ", "Zoë €😀", "\\.", "(2 rows)", "last\r"]
ROWS = [{"id": i + 1, "big": 2**63 - 1 - i, "price": "12345678901234567890.10", "bin": "00ff5c0a",
         "doc": json.dumps({"k": name}, ensure_ascii=False), "name": name} for i, name in enumerate(NAMES)]

# Each command writes to stdout, or to the file $OUT.
PSQL, MYSQL = "psql -X shop", "mysql --default-character-set=utf8mb4 shop"
TEXT = "SELECT id, big, price, HEX(bin) AS bin, doc, name FROM t"
PLAIN = "SELECT id, name FROM t WHERE id IN (1, 14, 17)"
OBJECT = "JSON_OBJECT('id', id, 'big', big, 'price', price, 'bin', HEX(bin), 'doc', doc, 'name', name)"


def psql(options, sql):
    return f"{PSQL} {options} <<'EOF'\n{sql}\nEOF"


def mysql(options, sql):
    return f"{MYSQL} {options} <<'EOF'\n{sql}\nEOF"


def outfile(options):
    return mysql("", f"{TEXT} INTO OUTFILE '$OUT' CHARACTER SET utf8mb4 {options}")


COMMANDS = {
    "copy": psql("", "COPY t TO STDOUT"),
    "copy-header": psql("-q", r"\copy t TO '$OUT' (HEADER)"),
    "copy-delimiter": psql("", "COPY t TO STDOUT (HEADER, DELIMITER '^')"),
    "copy-null": psql("", "COPY t TO STDOUT (HEADER, NULL 'nil')"),
    "copy-binary": psql("", "COPY t TO STDOUT (FORMAT binary)"),
    "copy-csv": psql("-q", "COPY t TO '$OUT' CSV"),
    "copy-csv-header": psql("-q", r"\copy t TO '$OUT' CSV HEADER"),
    "copy-csv-tab": psql("", r"COPY t TO STDOUT (FORMAT csv, HEADER, DELIMITER E'\t')"),
    "copy-csv-delimiter": psql("", "COPY t TO STDOUT (FORMAT csv, HEADER, DELIMITER '^')"),
    "copy-csv-quote": psql("", "COPY t TO STDOUT (FORMAT csv, HEADER, DELIMITER ';', QUOTE '''')"),
    "copy-csv-force": psql("", "COPY t TO STDOUT (FORMAT csv, HEADER, FORCE_QUOTE *)"),
    "copy-csv-null": psql("", r"COPY t TO STDOUT (FORMAT csv, HEADER, NULL '\N')"),
    "copy-json": psql("", "COPY (SELECT row_to_json(t) FROM t) TO STDOUT"),
    "copy-json-agg": psql("", "COPY (SELECT json_agg(t) FROM t) TO STDOUT"),
    "copy-json-csv": psql("", "COPY (SELECT row_to_json(t) FROM t) TO STDOUT CSV"),
    "psql-csv": psql("--csv", "TABLE t"),
    "psql-aligned": psql("", "TABLE t"),
    "psql-aligned-tuples": psql("-t", PLAIN),
    "psql-expanded": psql("-x", PLAIN),
    "psql-html": psql("-H", PLAIN),
    "psql-unaligned": psql("-A", "TABLE t"),
    "psql-unaligned-plain": psql("-A", PLAIN),
    "psql-unaligned-tuples": psql("-At", PLAIN),
    "psql-unaligned-comma": psql("-A -F,", PLAIN),
    "psql-json": psql("-At", "SELECT row_to_json(t) FROM t"),
    "psql-json-agg": psql("-At", "SELECT json_agg(t) FROM t"),
    "psql-json-header": psql("-A", "SELECT row_to_json(t) FROM t"),
    "psql-json-aligned": psql("", "SELECT row_to_json(t) FROM t WHERE id = 1"),
    "pg_dump": "pg_dump shop --table t",
    "pg_dump-inserts": "pg_dump shop --table t --data-only --inserts",
    "pg_dump-custom": "pg_dump shop --table t --format custom",
    "mysql-batch": mysql("--batch", TEXT),
    "mysql-batch-no-names": mysql("--batch -N", TEXT),
    "mysql-batch-blob": mysql("--batch", "SELECT * FROM t WHERE id = 1"),
    "mysql-raw": mysql("--batch --raw", TEXT),
    "mysql-table": mysql("--table", PLAIN),
    "mysql-vertical": mysql("--vertical", PLAIN),
    "mysql-xml": mysql("--xml", PLAIN),
    "mysql-json": mysql("--batch -N", f"SELECT {OBJECT} FROM t"),
    "mysql-json-header": mysql("--batch", f"SELECT {OBJECT} FROM t"),
    "mysql-json-raw": mysql("--batch -N --raw", f"SELECT {OBJECT} FROM t"),
    "mysql-json-agg": mysql("--batch -N", f"SELECT JSON_ARRAYAGG({OBJECT}) FROM t"),
    "mysql-json-agg-raw": mysql("--batch -N --raw", f"SELECT JSON_ARRAYAGG({OBJECT}) FROM t"),
    "outfile": outfile(""),
    "outfile-enclosed": outfile("FIELDS TERMINATED BY ',' OPTIONALLY ENCLOSED BY '\"'"),
    "outfile-quote": outfile(r"FIELDS TERMINATED BY '^' ENCLOSED BY '''' LINES TERMINATED BY '\r\n'"),
    "outfile-unescaped": outfile("FIELDS TERMINATED BY ',' ENCLOSED BY '\"' ESCAPED BY ''"),
    "outfile-doubled": outfile("FIELDS TERMINATED BY ',' ENCLOSED BY '\"' ESCAPED BY '\"'"),
    "mysqldump": "mysqldump shop t",
    "mysqldump-compact": "mysqldump --compact shop t",
    "mysqldump-tab": "mysqldump --tab $DIR shop words && mv $DIR/words.txt $OUT",
}


def run(command):
    return subprocess.run(command, shell=True, check=True, stdout=subprocess.PIPE).stdout


def inserts(text, binary):
    def literal(value):
        return "NULL" if value is None else text.format(value.encode().hex())
    return "INSERT INTO t VALUES " + ", ".join(
        f"({r['id']}, {r['big']}, {r['price']}, {binary.format(r['bin'])}, {literal(r['doc'])}, {literal(r['name'])})"
        for r in ROWS) + ";"


CREATE = "CREATE TABLE t (id int, big bigint, price decimal(22, 2), bin {}, doc {}, name text);"
run("dropdb --if-exists shop && createdb shop")
run(psql("-v ON_ERROR_STOP=1", CREATE.format("bytea", "text") + inserts(r"convert_from('\x{}', 'UTF8')", r"'\x{}'") +
         "ALTER TABLE t ALTER doc TYPE jsonb USING doc::jsonb"))
run("mysql -e 'DROP DATABASE IF EXISTS shop; CREATE DATABASE shop CHARACTER SET utf8mb4'")
run(mysql("", CREATE.format("blob", "json") + inserts("_utf8mb4 x'{}'", "x'{}'") + f"CREATE TABLE words AS {TEXT}"))

with tempfile.TemporaryDirectory() as directory:
    os.chmod(directory, 0o777)  # the servers write to it
    out = directory + "/out"
    for name, command in COMMANDS.items():
        stdout = run(command.replace("$OUT", out).replace("$DIR", directory))
        with open(name + ".txt", "wb") as file:
            file.write(stdout)
        if os.path.exists(out):
            shutil.copyfile(out, name + ".txt")
            os.remove(out)
with open("values.json", "w") as listing:
    print("[" + ",\n".join(map(json.dumps, ROWS)) + "]", file=listing)
with open("VERSIONS", "wb") as file:
    file.write(run("psql --version && mysql --version"))
