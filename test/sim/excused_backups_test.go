package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/past"
	"github.com/starling-db/starling/test/history"
)

// This file is like excused_histories_test.go for the checkers of erasures and restores.

// newArchivedNode starts a cluster of one node with backups.
func newArchivedNode(t *testing.T) (*scriptedCluster, *run) {
	s := newScriptedClusterOfSize(t, 1, 0, nil, func(*cluster) {})
	return s, s.enableBackups()
}

// TestExcusedLaterValues interrupts an erasure of a linearizable item, and writes the item again. The resumed erasure
// cannot tell whether that value derives from an erased one, so it keeps the value and fails.
func TestExcusedLaterValues(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, r := newArchivedNode(t)
		w := &erasureWorkload{rng: r.plan.rng("erasures"), policy: client.ConflictLinearizable, writes: map[string]erasedWrite{}}
		r.erasures = w
		_, _, err := s.clientThrough(0).CreateBucket(t.Context(), client.Bucket{Name: erasedBucket, Conflict: w.policy})
		s.must(err)
		write := func(partition string) string {
			time.Sleep(2 * time.Second)
			value, err := r.writeForErasure(t.Context(), 0, partition, false)
			s.must(err)
			return value
		}
		erased := write("k")
		time.Sleep(2 * time.Second)
		e, err := r.startErasure(t.Context(), 0, client.ErasureRequest{Partition: []byte("k")})
		s.must(err)
		w.erasures = append(w.erasures, e)
		s.c.crash(0, 0)
		s.must(s.c.start(0))
		s.must(s.c.awaitReady(startTimeout, s.activeNodes()))
		write("other")
		later, db := write("k"), s.clientThrough(0)

		s.must(r.finishErasure(db, e))
		if got := r.coverage.Excused[erasureChecker][laterValuesFound]; got != 1 {
			t.Fatalf("the checker excused %d failures, want 1", got)
		}
		var values []string
		for page, err := range db.Scan(t.Context(), erasedBucket, client.ScanOptions{}) {
			s.must(err)
			for _, item := range page.Items {
				values = append(values, string(item.Versions[0].Value))
			}
		}
		if r.judgeErased([]past.Finding{{Reader: past.Scan, Values: values}}, []string{later}); len(r.result.Violations) > 0 {
			t.Errorf("the failed erasure has left %v: %v", values, r.result.Violations)
		}
		if r.judgeErased([]past.Finding{{Reader: past.Scan, Values: []string{erased}}}, nil); len(r.result.Violations) != 1 {
			t.Errorf("a value from before the cutoff gave the violations %v, want one", r.result.Violations)
		}

		list, err := db.Tasks(t.Context())
		s.must(err)
		failed := list.Tasks[0] // the newest
		for name, change := range map[string]func(*erasureWorkload, *client.Task){
			"":                 func(*erasureWorkload, *client.Task) {},
			"of the first run": func(_ *erasureWorkload, t *client.Task) { t.ID = e.task },
			"in an lww bucket": func(w *erasureWorkload, _ *client.Task) { w.policy = client.ConflictLWW },
			"without a count":  func(_ *erasureWorkload, t *client.Task) { t.Counters = nil },
			"by cancellation":  func(_ *erasureWorkload, t *client.Task) { t.State = client.TaskCancelled },
			"with another cause": func(_ *erasureWorkload, t *client.Task) {
				t.Error = "the bucket was dropped or restored while the erasure was running"
			},
		} {
			workload, task := *w, failed
			change(&workload, &task)
			if got := workload.excusesFailure(e, &task); got != (name == "") {
				t.Errorf("a failure %s is excused: %t", name, got)
			}
		}
		delete(w.writes, later)
		if err := r.finishErasure(db, e); err == nil || !strings.Contains(err.Error(), "after the cutoff") {
			t.Errorf("a later value that no client has sent gave %v, want the erasure's failure", err)
		}
	})
}

// TestExcusedLaterState restores a second for which the archive has only a later state of an item. That state is
// part of a later transaction.
func TestExcusedLaterState(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, r := newArchivedNode(t)
		b := &txnBackupCluster{T: t, c: s.clientThrough(0), acceptor: s.store(0).Acceptor()}
		b.createBucket("a", client.ConflictLinearizable)
		b.createBucket("b", client.ConflictLinearizable)
		time.Sleep(5 * time.Second)
		exact := b.awaitNextSecond()
		inexact := b.makeUnrecoverableSecond()
		time.Sleep(10 * time.Second)
		restoreTo := func(source string, at time.Time) restoredBucket {
			req := client.RestoreRequest{Bucket: source, At: at, To: source + at.Format("150405"), Apply: true, AllowInexact: true}
			b.must(b.c.RestoreBucket(t.Context(), req))
			b.awaitRestore(req.To)
			list, err := s.c.admin(0).ListBuckets(t.Context(), &pb.ListBucketsRequest{})
			s.must(err)
			i := slices.IndexFunc(list.GetBuckets(), func(b *pb.Bucket) bool { return b.GetName() == req.To })
			return restoredBucket{Bucket: list.GetBuckets()[i], source: source, at: at}
		}
		warned, other, whole := restoreTo("a", inexact), restoreTo("b", inexact), restoreTo("a", exact)
		b.checkEqual(b.contents(warned.GetName()), "map[x:2]")
		withNotices := func(b restoredBucket, notices ...string) []restoredBucket {
			b.Bucket = &pb.Bucket{RestoreMissing: notices}
			return []restoredBucket{b}
		}

		const judged, excused, reported = "judged", "excused", "reported"
		for name, test := range map[string]struct {
			restored []restoredBucket
			total    int64
			want     string
		}{
			"notice":                  {[]restoredBucket{other, warned}, 1, excused},
			"notice, but right total": {[]restoredBucket{other, warned}, 0, judged},
			"exact time":              {[]restoredBucket{whole}, 1, reported},
			"notice at an exact time": {withNotices(whole, restore.LaterStateNotice), 1, reported},
			"no notice":               {withNotices(warned), 1, reported},
			"another notice":          {withNotices(warned, "an object is missing"), 1, reported},
		} {
			r.result, r.coverage = new(Result), new(history.Coverage)
			r.judgeRestoredTotal(test.restored, 2, test.total)
			for outcome, n := range map[string]int{
				judged: r.coverage.Judged[restoreChecker], reported: len(r.result.Violations),
				excused: r.coverage.Excused[restoreChecker][partialTransactionReported],
			} {
				if (n == 1) != (outcome == test.want) {
					t.Errorf("%s: %d restores were %s, want one that is %s", name, n, outcome, test.want)
				}
			}
		}
	})
}
