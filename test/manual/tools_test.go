//go:build unix

package manual

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// toolSituations prepares the examples that are marked for TestExternalTools.
var toolSituations = map[string]func(*reader){
	"docs/develop/dynamodb-streams.md": prepareStreams,
	"docs/develop/dynamodb.md":         prepareDynamoDB,
	"docs/develop/go-client.md":        prepareGoModule,
	"docs/develop/import-export.md":    prepareSnapshot,
	"docs/develop/javascript.md":       prepareHistory,
	"docs/develop/migrating.md":        prepareDatabases,
}

// TestExternalTools runs the examples of the developer pages that need other programs or servers.
func TestExternalTools(t *testing.T) {
	long.Test(t)
	t.Parallel()
	for _, page := range listPages(t) {
		var examples []example
		for _, e := range readExamples(t, page) {
			if e.runBy == t.Name() {
				e.notRun = false
				examples = append(examples, e)
			}
		}
		if len(examples) == 0 {
			continue
		}
		t.Run(pageName(page), func(t *testing.T) {
			t.Parallel()
			if toolSituations[page] == nil {
				t.Fatalf("toolSituations lacks %s", page)
			}
			follow(t, page, examples, toolSituations[page])
		})
	}
}

// need skips the test unless a command finds the tools that it needs.
func (r *reader) need(command string) {
	if _, err := r.shell.run(r.t, example{code: command}); err != nil {
		r.t.Skipf("%q failed; .ci/run installs the missing Debian packages", command)
	}
}

// saveProgram writes a program to a file, with the test's addresses.
func (r *reader) saveProgram(name, code string) {
	code = strings.NewReplacer(r.changes...).Replace(code)
	if address := outsideAddress(code); address != "" {
		r.t.Fatalf("%s: the program would reach %s", r.page, address)
	}
	r.save(name, code)
}

// take removes the next example with a text, for a test that runs it itself, and returns its code.
func (r *reader) take(text string) string {
	i := r.next(text)
	code := r.pending[i].code
	r.pending = slices.Delete(r.pending, i, i+1)
	return code
}

// createTable creates a DynamoDB table whose key is the attribute id.
func (r *reader) createTable(name, keyType string) {
	r.callDynamoDB("CreateTable", `{"TableName": "`+name+`", "BillingMode": "PAY_PER_REQUEST",
"KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
"AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "`+keyType+`"}]}`)
}

// callDynamoDB uses curl, because the AWS CLI takes a second to start.
func (r *reader) callDynamoDB(operation, request string) {
	r.do(strings.NewReplacer(r.changes...).Replace("curl http://127.0.0.1:7404/ -H 'Content-Type: application/x-amz-json-1.0' " +
		"-H 'X-Amz-Target: DynamoDB_20120810." + operation + "' -d '" + request + "'"))
}

func prepareDynamoDB(r *reader) {
	r.need("command -v aws")
	r.startNodes("n1 n2 n3", "--encrypted-volumes", "on")
	r.runThrough("create-table", `{"age":{"N":"31"},"id":{"S":"ann"}}`)
	r.createTable("orders", "N")
	r.pending[r.next("# refused")].exitCode = 2
	r.runThrough("# refused", "INVALID_ARGUMENT")
}

func prepareStreams(r *reader) {
	r.need("ls /usr/lib/python3/dist-packages/boto3")
	r.startNodes("n1 n2 n3")
	r.createTable("users", "S")
	r.saveProgram("consumer.py", r.take("get_records"))
	r.do("/usr/bin/python3 -u consumer.py >changes 2>&1 &")
	// The stream has only the writes that follow its start.
	for deadline := time.Now().Add(exampleTimeout); ; {
		r.callDynamoDB("PutItem", `{"TableName": "users", "Item": {"id": {"S": "ann"}}}`)
		r.callDynamoDB("DeleteItem", `{"TableName": "users", "Key": {"id": {"S": "ann"}}}`)
		output, err := r.shell.run(r.t, example{code: "sleep 1; cat changes; kill -0 $!"})
		if strings.Contains(output, "INSERT {'id': {'S': 'ann'}}") {
			return
		} else if err != nil || time.Now().After(deadline) {
			r.t.Fatalf("the program has printed no change: %v\n%s", err, output)
		}
	}
}

// prepareGoModule serves the modules from the module cache.
func prepareGoModule(r *reader) {
	// The example's go mod tidy also needs the modules that the dependencies' tests import, which go mod download omits.
	if out, err := exec.CommandContext(r.t.Context(), "go", "mod", "tidy", "-C", root, "-diff").CombinedOutput(); err != nil {
		r.t.Fatalf("go mod tidy: %v\n%s", err, out)
	}
	r.startNodes("n1 n2 n3")
	r.saveProgram("main.go", findExample(r.t, r.page, "go", "package main").code)
	r.do(`export GOPROXY=file://$(go env GOMODCACHE)/cache/download GOSUMDB=off GONOPROXY=none`)
	r.replace("/path/to/starling", `"$checkout"`)
	r.runThrough("go run", `{"city": "Oslo"}`)
}

func prepareSnapshot(r *reader) {
	r.startNodes("n1", r.createArchive()...)
	location := "s3://backups/prod?endpoint=" + r.startS3("backups")
	r.do(`starling backup enable
starling bucket create people -n 1
starling set ann Oslo -b people
at=$(now)
archived people $at
starling backup copy "$archive" ` + location + " --key archive.key")
	r.replace("s3://backups/prod", location, "--at 1h", "--at $at")
	r.runThrough("starling export", "Oslo")
}

// prepareHistory runs the page's first program, and then that program followed by the example.
func prepareHistory(r *reader) {
	r.need("command -v node")
	r.startDev()
	first := findExample(r.t, r.page, "js", "").code
	r.saveProgram("first.mjs", first)
	r.saveProgram("history.mjs", first+r.take(".history(")+"console.log('earlier', earlier.value);\n")
	r.do(`mkdir node_modules && ln -s "$checkout/clients/javascript" node_modules/starling-db
node first.mjs
archived users $(now)
prints 'earlier' node history.mjs`)
}

// prepareDatabases starts PostgreSQL and MariaDB on Unix sockets. PostgreSQL refuses to run as root.
func prepareDatabases(r *reader) {
	r.need("ls /usr/lib/postgresql/*/bin/postgres /usr/sbin/mariadbd /usr/bin/mysql")
	r.startNodes("n1 n2 n3")
	r.do(`PATH=$(printf '%s:' /usr/lib/postgresql/*/bin)$PATH:/usr/sbin
export PGHOST=$PWD/pg PGPORT=5432 PGUSER=reader
mysql() { command mysql --no-defaults --socket "$PWD/mysql.sock" "$@"; }
unprivileged=env
[ $UID != 0 ] || unprivileged='setpriv --reuid nobody --regid nogroup --clear-groups'
chmod a+x . .. && mkdir -m 777 pg mysql
$unprivileged initdb -D pg/data --no-sync --auth trust --username reader --no-locale --encoding UTF8
$unprivileged postgres -D pg/data -F -k "$PGHOST" -h '' >pg.log 2>&1 &
mariadbd --no-defaults --user "$(id -un)" --datadir "$PWD/mysql" --socket "$PWD/mysql.sock" \
  --skip-networking --skip-grant-tables --skip-innodb --default-storage-engine Aria >mysql.log 2>&1 &
eventually createdb shop
psql shop -Xc "CREATE TABLE orders AS SELECT 1 AS id, E'a\\\\b\\n' AS note"
eventually mysql -e 'CREATE DATABASE shop'
mysql shop -e "CREATE TABLE orders AS SELECT 2 AS id, 'a\\\\b\\n' AS note, x'00ff' AS photo"`)
	r.runThrough("mysql shop")
	r.do(`for id in 1 2; do starling get $id -b orders | jq -e '.note == "a\\b\n"'; done`)
}
