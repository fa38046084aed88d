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
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
)

// makeInexact makes the seconds strictly between two times inexact in the archive of a scenario in dir. It
// uploads the log of another node, which has one segment for the whole period and a change at its end.
func (l *lifecycle) makeInexact(dir string, from, until time.Time) {
	text, err := os.ReadFile(filepath.Join(dir, "key"))
	l.must(nil, err)
	key, err := archive.ParseKey(text)
	l.must(nil, err)
	root, err := store.Open(filepath.Join(dir, "archive"), store.Options{})
	l.must(nil, err)
	folders, err := history.ListClusterFolders(l.Context(), root)
	l.must(nil, err)

	segment := archive.Segment{ProcessID: 1, From: archive.BoundaryBefore(from), End: archive.BoundaryBefore(until)}
	change := causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: segment.End}}}}
	var writer archive.BlockWriter
	var blocks bytes.Buffer
	l.must(nil, writer.Begin(&blocks))
	l.must(nil, writer.Add(archive.Item{Bucket: 1, Key: []byte("some item's key"), State: causal.AppendState(nil, change)}))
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
