package cli

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// sourceTable models a table in DynamoDB, and writes its exports in AWS's layout.
type sourceTable struct {
	t    *testing.T
	root string // the directory AWSDynamoDB
	// items and exported map the sort key to the item, now and at the last export.
	items, exported map[int]string
	hour            int // the time of the last export
	writes          int
}

func newSourceTable(t *testing.T) *sourceTable {
	return &sourceTable{t: t, root: filepath.Join(t.TempDir(), "AWSDynamoDB"), items: map[int]string{}}
}

func (s *sourceTable) put(keys ...int) {
	for _, n := range keys {
		s.writes++
		s.items[n] = fmt.Sprintf(`{"id":{"S":"a"},"n":{"N":"%d"},"v%d":{"B":"AP8="}}`, n, s.writes)
	}
}

// churn puts or deletes random items.
func (s *sourceTable) churn(random *rand.Rand) {
	for range 60 {
		if n := random.IntN(40); random.IntN(3) == 0 {
			delete(s.items, n)
		} else {
			s.put(n)
		}
	}
}

func exportHour(hour int) string { return fmt.Sprintf("2024-03-01T%02d:00:00.028Z", hour) }

func (s *sourceTable) exportFull() (dir string) {
	var records []string
	for _, n := range slices.Sorted(maps.Keys(s.items)) {
		records = append(records, `{"Item":`+s.items[n]+"}\n")
	}
	return s.export(map[string]any{"version": "2020-06-30", "exportTime": exportHour(s.hour + 1)}, records)
}

func (s *sourceTable) exportChanges(view string) (dir string) {
	all := maps.Clone(s.exported)
	maps.Copy(all, s.items)
	var records []string
	for _, n := range slices.Sorted(maps.Keys(all)) {
		old, current := s.exported[n], s.items[n]
		if old == current {
			continue
		}
		record := `{"Metadata":{"WriteTimestampMicros":{"N":"1709254800028000"}},"Keys":` + tableItem(fmt.Sprint(n))
		if current != "" {
			record += `,"NewImage":` + current
		}
		if old != "" && view == "NEW_AND_OLD_IMAGES" {
			record += `,"OldImage":` + old
		}
		records = append(records, record+"}\n")
	}
	return s.export(map[string]any{
		"version": "2023-08-01", "exportType": "INCREMENTAL_EXPORT", "outputView": view,
		"exportFromTime": exportHour(s.hour), "exportToTime": exportHour(s.hour + 1),
	}, records)
}

// export spreads the records over two data files. Names sort in the opposite order of time.
func (s *sourceTable) export(summary map[string]any, records []string) (dir string) {
	s.hour++
	s.exported = maps.Clone(s.items)
	id := fmt.Sprintf("017000000000%d-0a1b2c3d", 99-s.hour)
	dataDir := id + "/data"
	if summary["exportType"] != nil {
		dataDir = "data"
	}
	var list []byte
	for k, part := range [][]string{records[:len(records)/2], records[len(records)/2:]} {
		var content bytes.Buffer
		w := gzip.NewWriter(&content)
		fmt.Fprint(w, strings.Join(part, ""))
		_ = w.Close() // writing to a Buffer cannot fail
		name := fmt.Sprintf("%s/f%d-%d.json.gz", dataDir, 99-s.hour, k)
		s.write(name, content.Bytes())
		list = fmt.Appendf(list, `{"itemCount":%d,"md5Checksum":%q,"etag":"1-1","dataFileS3Key":"p/AWSDynamoDB/%s"}`+"\n",
			len(part), base64MD5(content.Bytes()), name)
	}
	maps.Copy(summary, map[string]any{
		"tableArn": "arn:aws:dynamodb:us-east-1:123456789012:table/Source", "tableId": "id-1", "s3SseKmsKeyId": nil,
		"itemCount": len(records), "outputFormat": "DYNAMODB_JSON",
	})
	text, err := json.Marshal(summary)
	s.check(err)
	s.write(id+"/_started", nil)
	s.writeManifest(id+"/manifest-summary", text)
	s.writeManifest(id+"/manifest-files", list)
	return filepath.Join(s.root, id)
}

func base64MD5(content []byte) string {
	sum := md5.Sum(content)
	return base64.StdEncoding.EncodeToString(sum[:])
}

func (s *sourceTable) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *sourceTable) write(name string, content []byte) {
	path := filepath.Join(s.root, name)
	s.check(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)))
}

func (s *sourceTable) writeManifest(stem string, text []byte) {
	s.write(stem+".json", text)
	s.write(stem+".md5", []byte(base64MD5(text)))
}

func (s *sourceTable) editSummary(dir, old, replacement string) {
	text := readFile(s.t, filepath.Join(dir, "manifest-summary.json"))
	s.writeManifest(filepath.Base(dir)+"/manifest-summary", []byte(strings.Replace(text, old, replacement, 1)))
}

func (s *sourceTable) expectCopy(c cli, table string) {
	s.t.Helper()
	var want strings.Builder
	for _, n := range slices.Sorted(maps.Keys(s.items)) {
		want.WriteString(s.items[n] + "\n")
	}
	if got := c.mustRun(s.t, "export", table); got != want.String() {
		s.t.Errorf("table %s: got\n%swant\n%s", table, got, &want)
	}
}

// exportChain writes a full export and an increment of each view type.
func exportChain(t *testing.T) (s *sourceTable, full, first, second string) {
	s = newSourceTable(t)
	random := rand.New(rand.NewPCG(1, 2))
	s.churn(random)
	full = s.exportFull()
	s.churn(random)
	first = s.exportChanges("NEW_AND_OLD_IMAGES")
	s.churn(random)
	return s, full, first, s.exportChanges("NEW_IMAGE")
}

func TestImportIncrementalExports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, full, first, second := exportChain(t)
		empty := s.exportChanges("NEW_IMAGE")
		noFiles := s.exportChanges("NEW_IMAGE")
		s.writeManifest(filepath.Base(noFiles)+"/manifest-files", nil)
		s.check(errors.Join(os.Remove(s.root+"/data/f94-0.json.gz"), os.Remove(s.root+"/data/f94-1.json.gz")))
		c := startWithTables(t, "listed", "directory", "prefix", "daily")
		for table, runs := range map[string][]string{
			"listed":    {full + " " + first + " " + second, full + "/data " + first + " " + second + "/"},
			"directory": {s.root, s.root},
			"prefix":    {filepath.Dir(s.root) + " --format dynamodb --batch 1"},
			"daily":     {full, first, second, empty, noFiles},
		} {
			for _, args := range runs {
				c.expectImport(t, table+" "+args, cmdenv.ExitOK, " 0 failed")
			}
			s.expectCopy(c, table)
		}
		keys := slices.Sorted(maps.Keys(s.items))
		delete(s.items, keys[0])
		s.put(keys[1], 100)
		r := c.run(t, "import", "daily", s.exportChanges("NEW_IMAGE"), "-o", "json")
		var report struct {
			Rows, Deleted int
			ExportTime    string `json:"export_time"`
		}
		s.check(json.Unmarshal([]byte(r.out), &report))
		if report.Rows != 2 || report.Deleted != 1 || report.ExportTime != exportHour(6) ||
			!strings.Contains(r.stderr, "changes begin at "+exportHour(5)) {
			t.Errorf("%s%s", r.out, r.stderr)
		}
		s.expectCopy(c, "daily")
	})
}

func TestImportIncrementalRefusesBeforeWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithTables(t, "orders")
		var s *sourceTable
		var full, first, second string
		const lastFile = "data/f96-1.json.gz"
		edit := func(old, replacement string) func() { return func() { s.editSummary(second, old, replacement) } }
		remove := func(name string) func() { return func() { s.check(os.RemoveAll(filepath.Join(s.root, name))) } }
		const secondID = "01700000000096-0a1b2c3d"
		for _, test := range []struct {
			args   string
			damage func()
			want   string
		}{
			{"FULL SECOND", nil, "gap between"},
			{"FULL SECOND FIRST", nil, "wrong order"},
			{"FIRST FULL", nil, "wrong order"},
			{"FULL FIRST FIRST", nil, "wrong order"},
			{"ROOT", func() { s.exportFull() }, "wrong order"},
			{"ROOT", edit(exportHour(2), "2024-03-01T02:00:00.029Z"), "gap between"},
			{"ROOT", edit(exportHour(2), "2024-03-01T02:00:00.027Z"), "overlap"},
			{"ROOT", edit(exportHour(2), "2024-03-01T01:59:59.000Z"), "overlap"},
			{"ROOT", edit(exportHour(2), "2024-03-01T02:00:00.000Z"), "or add --allow-partial"},
			{"ROOT", edit("table/Source", "table/Other"), "different tables"},
			{"ROOT", edit("id-1", "id-2"), "different tables"},
			{"ROOT", edit("DYNAMODB_JSON", "ION"), "Amazon Ion"},
			{"ROOT", edit("NEW_IMAGE", "KEYS_ONLY"), "outputView"},
			{"ROOT", edit("INCREMENTAL_", "OTHER_"), "exportType"},
			{"ROOT", edit("exportToTime", "other"), "later exportToTime"},
			{"ROOT", edit(`"itemCount"`, `"other"`), "itemCount is missing"},
			{"ROOT", edit(`"itemCount":`, `"itemCount":1`), "total number of items"},
			{"ROOT", func() { s.write(secondID+"/manifest-files.json", nil) }, "manifest-files.md5"},
			{"ROOT", func() { s.writeManifest(secondID+"/manifest-files", nil) }, "missing or empty"},
			{"ROOT", remove(secondID + "/manifest-summary.json"), "not a finished export"},
			{"ROOT", remove(secondID), "an export may be missing"},
			{"ROOT", remove(lastFile), "lacks 1 of 2 data files"},
			{"ROOT", remove("data"), "data, which is missing"},
			{"ROOT", func() { s.write(lastFile, nil) }, "number of items in"},
			{"ROOT", func() { s.check(os.Truncate(filepath.Join(s.root, lastFile), 60)) }, "unexpected EOF"},
			{"ROOT", func() {
				content := []byte(readFile(t, filepath.Join(s.root, lastFile)))
				content[4]++ // the time in the gzip header
				s.write(lastFile, content)
			}, "MD5 checksum"},
			{"ROOT --skip-rows 1", nil, "do not apply"},
			{"ROOT --keep-siblings", nil, "do not apply"},
			{"ROOT/data", nil, "without its manifests"},
			{"ROOT/" + lastFile, nil, "without its manifests"},
			{"FULL ROOT/" + lastFile, nil, "is not a directory"},
			{"FULL ROOT/data", nil, "not a finished export"},
		} {
			s, full, first, second = exportChain(t)
			if test.damage != nil {
				test.damage()
			}
			args := strings.NewReplacer("ROOT", s.root, "FULL", full, "FIRST", first, "SECOND", second).Replace(test.args)
			r := c.run(t, strings.Fields("import orders "+args)...)
			if r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, test.want) {
				t.Errorf("%s: got exit %d, want %q in: %s", test.args, r.code, test.want, r.stderr)
			}
			if got := c.mustRun(t, "export", "orders"); got != "" {
				t.Fatalf("%s (%s): items were written: %s", test.args, test.want, got)
			}
		}
	})
}

// By default, a full export has the time of its request, with milliseconds. The AWS CLI and boto3 drop
// the milliseconds of ExportFromTime, so they cannot request an increment that begins at that time.
func TestImportIncrementalFromWholeSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, first, _ := exportChain(t)
		c := startWithTables(t, "orders")
		if r := c.run(t, "import", "orders", s.root); r.code != cmdenv.ExitOK || strings.Contains(r.stderr, "Warning") {
			t.Errorf("exact times: exit %d: %s", r.code, r.stderr)
		}
		s.editSummary(first, exportHour(1), "2024-03-01T01:00:00.000Z")
		c.expectImport(t, "orders "+s.root+" --allow-partial", cmdenv.ExitOK, "Warning: "+first+" begins 28ms before", " 0 failed")
		s.expectCopy(c, "orders")
	})
}

// The other subdirectories of a directory with items need not be exports.
func TestImportIgnoresNeighborsOfDataDirectory(t *testing.T) {
	dir := writeDynamoDBExport(t, map[string]string{
		"data/a.json":                 dynamoDBRow("1"),
		"old/manifest-summary.json":   `{"itemCount":1}`,
		"other/manifest-summary.json": `{"outputFormat":"ION"}`,
	})
	synctest.Test(t, func(t *testing.T) {
		startWithTables(t, "orders").expectImport(t, "orders "+dir, cmdenv.ExitOK, "Imported 1 row ")
	})
}

// An invalid record must not be taken for a delete.
func TestImportIncrementalInvalidRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := startWithTables(t, "orders"), newSourceTable(t)
		s.put(1)
		full := s.exportFull()
		start := `{"Metadata":{"WriteTimestampMicros":"1"},"Keys":`
		changes := s.export(map[string]any{
			"exportType": "INCREMENTAL_EXPORT", "outputView": "NEW_IMAGES",
			"exportFromTime": exportHour(1), "exportToTime": exportHour(2),
		}, []string{
			start + tableItem("1") + `,"newImage":` + tableItem("1") + "}\n",
			start + tableItem("1") + `,"NewImage":null}` + "\n",
			start + tableItem("1") + `,"NewImage":` + tableItem("2") + "}\n",
			start + s.items[1] + "}\n",
			`{"Keys":` + tableItem("1") + "}\n",
			dynamoDBRow("3"),
		})
		c.expectImport(t, "orders "+full+" "+changes, cmdenv.ExitFailed,
			" 6 failed", "unknown field", "differ from", "invalid Keys", "not a record")
		s.expectCopy(c, "orders")
	})
}

func isBatchWrite(method string) bool { return method == "BatchPut" || method == "BatchDelete" }

func TestImportIncrementalInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, _, _ := exportChain(t)
		c := startWithTables(t, "orders")
		args := []string{"import", "orders", s.root, "--batch", "2", "--workers", "3"}
		resumed := 0
		// Each run gets further than the last one, and loses the replies to its last writes.
		for limit := int32(1); ; limit += 2 {
			ctx, cancel := context.WithCancel(t.Context())
			var writes atomic.Int32
			c.cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
				if isBatchWrite(method) && writes.Add(1) >= limit {
					cancel()
				}
				return nil
			})
			r := cli{cluster: c.cluster, ctx: ctx}.run(t, args...)
			cancel()
			if strings.Contains(r.stderr, "Resuming") {
				resumed++
			}
			if r.code == cmdenv.ExitOK {
				break
			}
			if !strings.Contains(r.stderr, "interrupted:") {
				t.Fatalf("exit %d: %s", r.code, r.stderr)
			}
		}
		if resumed < 3 {
			t.Errorf("the import was resumed only %d times", resumed)
		}
		s.expectCopy(c, "orders")
	})
}

// A write whose outcome is unknown arrives after the next export has replaced its item.
func TestImportIncrementalLateWrite(t *testing.T) {
	for _, delayed := range []string{"BatchPut", "BatchDelete"} {
		for _, interrupt := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/interrupt=%t", delayed, interrupt), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testLateWrite(t, delayed, interrupt, false) })
			})
		}
	}
	t.Run("a command for each export", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { testLateWrite(t, "BatchPut", true, true) })
	})
}

func testLateWrite(t *testing.T, delayed string, interrupt, separately bool) {
	c, s := startWithTables(t, "orders"), newSourceTable(t)
	s.put(1)
	dirs := []string{s.exportFull()}
	delete(s.items, 1)
	dirs = append(dirs, s.exportChanges("NEW_IMAGE"))
	s.put(1)
	dirs = append(dirs, s.exportChanges("NEW_IMAGE"))
	if !separately {
		dirs = []string{s.root}
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var late atomic.Pointer[proto.Message]
	var stalledUntil atomic.Int64
	c.cluster.Intercept(func(ctx context.Context, method string, request any) error {
		if method != delayed {
			return nil
		}
		if message := proto.Clone(request.(proto.Message)); late.CompareAndSwap(nil, &message) {
			stalledUntil.Store(time.Now().Add(time.Second).UnixNano())
			if interrupt {
				cancel()
			}
		}
		if time.Now().UnixNano() >= stalledUntil.Load() {
			return nil
		}
		<-ctx.Done()
		return ctx.Err()
	})
	args := []string{"import", "orders", dirs[0], "--timeout", "1s"}
	r := cli{cluster: c.cluster, ctx: ctx}.run(t, args...)
	c.cluster.Intercept(nil)
	if interrupt {
		r = c.run(t, args...)
	}
	if r.code != cmdenv.ExitOK {
		t.Fatalf("exit %d: %s", r.code, r.stderr)
	}
	for _, dir := range dirs[1:] {
		c.mustRun(t, "import", "orders", dir)
	}

	conn, err := grpc.NewClient("passthrough:///"+c.cluster.Addrs()[0],
		grpc.WithContextDialer(c.cluster.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	s.check(err)
	defer conn.Close()
	switch request := (*late.Load()).(type) {
	case *pb.BatchPutRequest:
		_, err = pb.NewKVClient(conn).BatchPut(t.Context(), request)
	case *pb.BatchDeleteRequest:
		_, err = pb.NewKVClient(conn).BatchDelete(t.Context(), request)
	}
	s.check(err)
	s.expectCopy(c, "orders")
}

// A full disk or bucket rejects puts but accepts deletes.
func TestImportIncrementalStopsWhenFull(t *testing.T) {
	for _, reason := range []pb.Reason{pb.Reason_REASON_DISK_FULL, pb.Reason_REASON_BUCKET_QUOTA} {
		synctest.Test(t, func(t *testing.T) {
			s, full, first, second := exportChain(t)
			c := startWithTables(t, "orders")
			c.mustRun(t, "import", "orders", full)
			c.cluster.Intercept(func(_ context.Context, method string, _ any) error {
				if method == "Put" {
					return memcluster.ServerError(codes.ResourceExhausted, reason, "full")
				}
				return nil
			})
			args := []string{"import", "orders", first, second, "--workers", "1"}
			r := c.run(t, args...)
			if r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, "import stopped") ||
				!strings.Contains(r.stderr, "Applied ") || strings.Contains(r.stderr, "next incremental") {
				t.Errorf("%v: exit %d: %s", reason, r.code, r.stderr)
			}
			c.cluster.Intercept(nil)
			c.mustRun(t, args...)
			s.expectCopy(c, "orders")
		})
	}
}

func TestImportIncrementalIntoTableWithStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGuardedTable(t, func(*config.Config) {})
		g.setStream(true)
		dir := newSourceTable(t).export(map[string]any{
			"exportType": "INCREMENTAL_EXPORT", "outputView": "NEW_IMAGE",
			"exportFromTime": exportHour(1), "exportToTime": exportHour(2),
		}, []string{`{"Metadata":{"WriteTimestampMicros":"1"},"Keys":{"p":{"N":"1"},"s":{"N":"1"}}}`})
		g.cli.expectImport(t, "tab "+dir, cmdenv.ExitUsage, "import stopped", "its stream")
	})
}
