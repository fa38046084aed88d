package cli

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// makeInexact makes the seconds strictly between two times inexact in the archive of a scenario in dir. It
// uploads the log of another node, which has one segment for the whole period and a change at its end.
func (l *lifecycle) makeInexact(dir string, from, until time.Time) {
	change := causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: archive.BoundaryBefore(until)}}}}
	l.uploadSegment(dir, from, until, archive.Item{Bucket: 1, Key: []byte("some item's key"), State: causal.AppendState(nil, change)})
}

// uploadSegment adds the log of another node to the archive of a scenario in dir. It has one segment with one item.
func (l *lifecycle) uploadSegment(dir string, from, until time.Time, item archive.Item) {
	text, err := os.ReadFile(filepath.Join(dir, "key"))
	l.must(nil, err)
	key, err := archive.ParseKey(text)
	l.must(nil, err)
	root, err := store.Open(filepath.Join(dir, "archive"), store.Options{})
	l.must(nil, err)
	folders, err := history.ListClusterFolders(l.Context(), root)
	l.must(nil, err)

	segment := archive.Segment{ProcessID: 1, From: archive.BoundaryBefore(from), End: archive.BoundaryBefore(until)}
	var writer archive.BlockWriter
	var blocks bytes.Buffer
	l.must(nil, writer.Begin(&blocks))
	l.must(nil, writer.Add(item))
	l.must(nil, writer.End())
	segment.BlockCounts[0] = len(writer.BlockSizes)

	name := archive.Name{Kind: archive.KindLog, ProcessID: 1, End: segment.From.Boundary()}
	l.must(rand.Read(name.Node[:]))
	upload := func(end causal.HLC, body archive.Blocks, segments ...archive.Segment) {
		name.SeqNum, name.From, name.End = name.SeqNum+1, name.End, end
		header := archive.LogHeader{
			ArchivedUntil: end, Members: []archive.MemberProgress{{Node: name.Node, ArchivedUntil: end}}, Segments: segments,
		}
		object, size, err := key.Seal(name.String(), rand.Reader, header.Append(nil), body)
		l.must(nil, err)
		l.must(nil, root.Sub(folders[0]).Create(l.Context(), name.String(), object, size))
	}
	upload(segment.From, archive.Blocks{Data: new(bytes.Buffer)}) // the node existed before the period
	upload(segment.End, archive.Blocks{Sizes: writer.BlockSizes, Data: &blocks}, segment)
}

// withArchivedTable runs a test on a cluster with backups, the item k and the table "tab". dir has the archive.
func withArchivedTable(t *testing.T, test func(l *lifecycle, dir string)) {
	s := scenario{dir: t.TempDir()}
	useArchive := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		l := &lifecycle{T: t, useArchive: useArchive}
		l.startCluster("first", lastNode+1)
		l.callTable("CreateTable", "tab", `,"BillingMode":"PAY_PER_REQUEST",
			"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"N"}],
			"KeySchema":[{"AttributeName":"k","KeyType":"HASH"}]`, "")
		l.cli.mustRunLines(t, "set k v", "backup enable", "backup now")
		time.Sleep(10 * time.Second)
		test(l, s.dir)
	})
}

func (l *lifecycle) restoreTable(to, when string) string {
	return l.callLastNode(http.MethodPost, "/", "RestoreTableToPointInTime",
		fmt.Sprintf(`{"SourceTableName":"tab","TargetTableName":%q,%s}`, to, when))
}

func TestInexactTimeIsRefused(t *testing.T) {
	withArchivedTable(t, func(l *lifecycle, dir string) {
		origin := time.Now().Truncate(time.Second)
		second := func(n int) time.Time { return origin.Add(time.Duration(n) * time.Second).UTC() }
		text := func(n int) string { return second(n).Format(time.RFC3339) }
		time.Sleep(20 * time.Second)
		for range 2 { // the second upload records that the first is complete
			l.cli.mustRunLines(l.T, "set other v")
			time.Sleep(5 * time.Second)
		}
		l.makeInexact(dir, second(1), second(10))
		l.makeInexact(dir, second(8), second(15)) // spans the end of the first segment

		advice := "choose the exact time " + text(1) + " or " + text(15)
		for _, command := range []string{"restore default --to copy", "restore default --to copy --apply", "restore --all", "get k"} {
			l.cli.wantLine(l.T, command+" --at "+text(7), cmdenv.ExitNotFound, advice)
		}
		if got := l.restoreTable("copy", fmt.Sprint(`"RestoreDateTime":`, second(7).Unix())); !strings.Contains(got, advice) ||
			!strings.Contains(got, "InvalidRestoreTimeException") {
			l.Errorf("RestoreTableToPointInTime returned %s", got)
		}
		if buckets := l.command("bucket", "list"); strings.Contains(buckets, "copy") {
			l.Errorf("a refused restore has created its bucket:\n%s", buckets)
		}
		for i, flags := range []string{text(1), text(15), text(7) + " --allow-inexact", text(7) + " --allow-partial"} {
			l.cli.mustRunLines(l.T, fmt.Sprintf("restore default --apply --to copy%d --at %s", i, flags))
		}
		l.cli.mustRunLines(l.T, "get k --at "+text(1), "get k --at "+text(15))
	})
}

// A write of second 4 is rejected in second 10, and the archive lacks the item's previous state. A restore to a time
// in between would have to take the state of second 10, which has the write of a later transaction.
func TestTimeWithPartOfLaterTransactionIsRefused(t *testing.T) {
	withArchivedTable(t, func(l *lifecycle, dir string) {
		l.callDynamoDB("TransactWriteItems", `{"TransactItems":[{"Put":{"TableName":"tab","Item":{"k":{"N":"1"}}}},
			{"Put":{"TableName":"tab","Item":{"k":{"N":"2"}}}}]}`, "")
		time.Sleep(5 * time.Second)
		origin := time.Now().Truncate(time.Second)
		second := func(n int) time.Time { return origin.Add(time.Duration(n) * time.Second).UTC() }
		text := func(n int) string { return second(n).Format(time.RFC3339) }
		time.Sleep(20 * time.Second)
		for range 2 {
			l.cli.mustRunLines(l.T, "set other v")
			time.Sleep(5 * time.Second)
		}

		dot := func(n int) causal.Dot { return causal.Dot{Actor: 1, HLC: causal.NewHLC(second(n).UnixMilli()+500, 0)} }
		newID := func(n int) causal.RequestID {
			id, err := causal.NewRequestID(dot(n).HLC.Millis(), rand.Reader)
			l.must(nil, err)
			return id
		}
		buckets, err := l.client.ListBuckets(l.Context())
		l.must(nil, err)
		table := buckets[slices.IndexFunc(buckets, func(b client.Bucket) bool { return b.Name == "tab" })]
		key := storage.AppendRangeKey(nil, storage.Key{Token: uint64(ring.TokenOf(table.ID, []byte("x"))), Partition: []byte("x")})
		upload := func(n int, s causal.State) {
			s = s.WithBallot(causal.Ballot{Number: uint64(dot(n).HLC), Actor: 1})
			l.uploadSegment(dir, second(n), second(n+1), archive.Item{Bucket: table.ID, Key: key, State: causal.AppendState(nil, s)})
		}
		previous, rejected := causal.ApplyRegisterWrite(causal.State{}, dot(1), causal.Write{RequestID: newID(1)}, 0), newID(4)
		upload(4, causal.ApplyRegisterWrite(previous, dot(4), causal.Write{RequestID: rejected}, 0))
		locked := causal.AcquireLock(previous, dot(10), &causal.Lock{Attempt: newID(10), Pending: &causal.PendingWrite{}})
		upload(10, causal.RecordRejection(causal.ApplyLock(locked, dot(10)), dot(10), rejected))

		advice := "choose the exact time " + text(4) + " or " + text(11)
		for _, command := range []string{"restore tab --to copy", "restore tab --to copy --apply", "restore --all"} {
			l.cli.wantLine(l.T, command+" --at "+text(7), cmdenv.ExitNotFound, advice)
		}
		if _, err := l.client.GetAt(l.Context(), "tab", client.Key{Partition: []byte("x")}, second(7)); !strings.Contains(fmt.Sprint(err), advice) {
			l.Errorf("GetAt returned %v", err)
		}
		if got := l.restoreTable("copy", fmt.Sprint(`"RestoreDateTime":`, second(7).Unix())); !strings.Contains(got, advice) {
			l.Errorf("RestoreTableToPointInTime returned %s", got)
		}
		if buckets := l.command("bucket", "list"); strings.Contains(buckets, "copy") {
			l.Errorf("a refused restore has created its bucket:\n%s", buckets)
		}
		for i, flags := range []string{text(4), text(11), text(7) + " --allow-inexact"} {
			l.cli.mustRunLines(l.T, fmt.Sprintf("restore tab --apply --to copy%d --at %s", i, flags))
		}
		l.cli.mustRunLines(l.T, "restore default --apply --to other --at "+text(7))
	})
}

func TestInexactLatestTimeIsRestored(t *testing.T) {
	withArchivedTable(t, func(l *lifecycle, dir string) {
		l.makeInexact(dir, time.Now().Add(-5*time.Second), time.Now().Add(time.Minute))
		l.cli.mustRunLines(l.T, "set other v")
		time.Sleep(5 * time.Second)

		const warning = "cannot be restored exactly"
		l.cli.wantLine(l.T, "restore default --at latest --to copy --apply", cmdenv.ExitOK, warning)
		printed := func(line string) string {
			return regexp.MustCompile(`starling restore .*--apply`).FindString(l.cli.run(l, strings.Fields(line)...).stderr)
		}
		l.cli.mustRunLines(l.T, printed("restore default --at latest --to previewed"))
		if got := l.restoreTable("table", `"UseLatestRestorableTime":true`); !strings.HasPrefix(got, "200") ||
			!strings.Contains(got, "no exact state") {
			l.Errorf("RestoreTableToPointInTime returned %s", got)
		}

		l.cli.stopNodes(1, 2, 3)
		l.startCluster("second", 1)
		previewed := printed("restore --all")
		for range 2 { // the second command resumes at the time of the first
			l.cli.wantLine(l.T, "restore --all --apply", cmdenv.ExitOK, warning)
		}
		l.cli.mustRunLines(l.T, previewed, "get k")
	})
}

func TestInexactTimeOfEvacuationIsRestored(t *testing.T) {
	withLostSessions(t, func(l *lostSessions) {
		words := strings.Fields(l.restore[0])
		at, err := time.Parse(time.RFC3339, words[slices.Index(words, "--at")+1])
		l.must(nil, err)
		l.makeInexact(l.dir, at.Add(-2*time.Second), at.Add(2*time.Second))
		l.cli.wantLine(l.T, "restore sessions --to copy --at "+at.Add(-time.Second).Format(time.RFC3339),
			cmdenv.ExitNotFound, "no exact state")
		l.cli.wantLine(l.T, strings.Join(words[1:], " "), cmdenv.ExitOK, "cannot be restored exactly")
		l.wantItems("sessions", numSessions)
	})
}
