package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/replay"
)

// The outcomes of a restore from a damaged archive.
const (
	outcomeExact        = "exact"
	outcomeFallback     = "exact despite a damaged full backup or pack"
	outcomeEarlier      = "exact at an earlier time"
	outcomeRefused      = "refused"
	outcomeFailedMidway = "refused after it started"
)

// TestIncompleteArchives removes and corrupts random parts of archives written by real nodes, and
// restores from them. Each restore must either be rejected, or match the client's history at the
// reported restore time. Archive verification must agree on which times are restorable.
func TestIncompleteArchives(t *testing.T) {
	long.Test(t)
	const cases = 500 // per archive
	for seed, pause := range []bool{false, true} {
		t.Run(fmt.Sprintf("backups paused=%t", pause), func(t *testing.T) {
			t.Parallel()
			replay.Isolate(t, func() {
				rec := recordArchive(t, uint64(seed), pause)
				bubble.Test(t, func(t *testing.T) {
					d := newArchiveDamager(t, rec)
					d.checkIntact()
					d.checkBoundaries()
					d.checkFallbackAcrossDrop()
					outcomes := map[string]int{}
					for i := 0; i < cases && !t.Failed(); i++ {
						d.rng = rand.New(rand.NewPCG(uint64(seed), uint64(i)))
						d.caseLog = []string{fmt.Sprint("case ", i)}
						outcomes[d.runRandomCase()]++
						d.resetArchive()
					}
					t.Log(outcomes)
					for _, o := range []string{
						outcomeExact, outcomeFallback, outcomeEarlier, outcomeRefused, outcomeFailedMidway,
					} {
						if outcomes[o] < cases/50 {
							t.Errorf("only %d restores were %s", outcomes[o], o)
						}
					}
				})
			})
		})
	}
}

// archiveDamager is a one-node cluster that restores from a damaged copy of a recording.
type archiveDamager struct {
	*scriptedCluster
	rec              recording
	clusterFolder    string
	intactObjects    map[string][]byte
	objectNames      []string
	latestRestorable time.Time // in the intact archive
	numRestores      int

	rng     *rand.Rand
	caseLog []string
	// Whether any object was modified or truncated, and whether one of them was a full backup or a
	// pack, whose data other objects may also hold.
	corrupted, corruptedBackupOrPack bool
}

func newArchiveDamager(t *testing.T, rec recording) *archiveDamager {
	time.Sleep(time.Until(rec.to) + time.Minute)
	d := &archiveDamager{rec: rec, intactObjects: map[string][]byte{}}
	d.scriptedCluster = newScriptedClusterOfSize(t, 1, 0, nil, func(c *cluster) { c.archive = rec.backend })
	for _, name := range rec.backend.Names() {
		if folder, _, ok := strings.Cut(name, "/"); ok {
			d.clusterFolder, d.objectNames = folder, append(d.objectNames, name)
			rec.backend.MutateObject(name, func(b []byte) []byte { d.intactObjects[name] = b; return b })
		}
	}
	return d
}

func (d *archiveDamager) resetArchive() {
	for name, b := range d.intactObjects {
		d.rec.backend.MutateObject(name, func([]byte) []byte { return b })
	}
	d.corrupted, d.corruptedBackupOrPack = false, false
}

func (d *archiveDamager) errorf(format string, args ...any) {
	d.Helper()
	d.Errorf("%s: %s", strings.Join(d.caseLog, ", "), fmt.Sprintf(format, args...))
}

func (d *archiveDamager) verify() *maintenance.Report {
	report, err := verifyStore(d.rec.backend, newSeededReader(d.plan.rng("verify")))
	d.must(err)
	return report
}

func isRestorable(r *maintenance.Report, at time.Time) bool {
	boundary := archive.BoundaryBefore(at)
	return r.RestorableTimes.Contains(archive.Span{From: boundary - 1, End: boundary})
}

// checkIntact checks that the undamaged archive has enough packs and full backups for the test,
// passes verification, and is restorable for at least half of its seconds.
func (d *archiveDamager) checkIntact() {
	report := d.verify()
	d.latestRestorable = report.RestorableTimes.End().Next().Time()
	if len(report.Problems) > 0 || d.rec.to.Sub(d.latestRestorable) > 6*time.Second {
		d.Fatalf("the intact archive, which ends at %v, is restorable until %v: %v",
			d.rec.to, d.latestRestorable, report.Problems)
	}
	if packs, bases := len(d.namesContaining("+")), len(d.namesContaining("/base/")); packs < 3 || bases < 10 {
		d.Fatalf("the archive has %d packs and %d full backups", packs, bases)
	}
	good, all := 0, 0
	for at := d.rec.from.Truncate(time.Second); !at.After(d.latestRestorable); at = at.Add(time.Second) {
		if all++; isRestorable(report, at) {
			good++
		}
		d.checkPlansMatchVerify(report, at)
	}
	if d.Logf("%d objects; %d of %d seconds are restorable", len(d.objectNames), good, all); 2*good < all {
		d.Fatalf("too few seconds are restorable: %v", report.RestorableTimes)
	}
}

// checkBoundaries restores from the intact archive at each second around the creation, opening and
// drop of every bucket. Random times rarely hit these seconds.
func (d *archiveDamager) checkBoundaries() {
	for _, b := range d.rec.buckets {
		for at := d.rec.from.Truncate(time.Second); !at.After(d.latestRestorable); at = at.Add(time.Second) {
			near := func(event time.Time) bool { return at.Sub(event).Abs() <= 2*time.Second }
			if near(b.createStart) || near(b.createEnd) || near(b.dropEnd) {
				d.caseLog = []string{"intact"}
				d.restore(b.name, at, false, false, func() {})
			}
			if near(b.dropEnd) {
				d.checkClusterPlan(b.name, at)
			}
		}
	}
}

// checkClusterPlan checks that the plan of a cluster restore includes a bucket if and only if the
// bucket existed at the restore time.
func (d *archiveDamager) checkClusterPlan(name string, at time.Time) {
	plan, err := d.c.admin(0).RestoreCluster(d.Context(), &pb.RestoreClusterRequest{
		AtMs: at.UnixMilli(), Cluster: d.clusterFolder, AllowInexact: true,
	})
	d.must(err)
	has := slices.ContainsFunc(plan.GetBuckets(), func(p *pb.RestoreBucketResponse) bool { return p.GetBucket().GetName() == name })
	if b := d.rec.bucketAt(name, at); has && b == nil || !has && b.isOpenAt(at) {
		d.errorf("the cluster restore to %v includes %s: %t", at, name, has)
	}
}

// checkFallbackAcrossDrop truncates one node's archived log at each second around the drop and
// re-creation of a bucket. A restore to the latest time must warn if it falls back to the dropped
// bucket.
func (d *archiveDamager) checkFallbackAcrossDrop() {
	earlier := d.rec.buckets[slices.IndexFunc(d.rec.buckets, func(b *recordedBucket) bool {
		return !b.dropEnd.IsZero()
	})]
	newest := slices.MaxFunc(d.namesContaining("/log/"), func(a, b string) int {
		return objectEndTime(a).Compare(objectEndTime(b))
	})
	warned := false
	for s := -4; s <= 5; s++ {
		end := earlier.dropEnd.Add(time.Duration(s) * time.Second)
		d.caseLog = []string{fmt.Sprint("end one log at ", end)}
		for _, name := range d.namesContaining(path.Dir(path.Dir(newest))) {
			if objectEndTime(name).After(end) {
				d.rec.backend.MutateObject(name, func([]byte) []byte { return nil })
			}
		}
		d.restore(earlier.name, d.latestRestorable, true, false, func() {})
		plan, err := d.c.admin(0).RestoreBucket(d.Context(), &pb.RestoreBucketRequest{Bucket: earlier.name, To: "plan"})
		warns := strings.Contains(fmt.Sprint(plan.GetWarnings()), "restoring the earlier bucket")
		if err == nil && warns != time.UnixMilli(plan.GetAtMs()).Before(earlier.dropEnd) {
			d.errorf("the restore to %v has the warnings %q", time.UnixMilli(plan.GetAtMs()), plan.GetWarnings())
		}
		warned = warned || warns
		d.resetArchive()
	}
	if !warned {
		d.errorf("no restore fell back to the earlier bucket")
	}
}

// isCoveredByVerify reports whether archive verification covers bucket b at the given time. It covers a
// restored bucket only from two seconds after the first intact metadata object that shows the end
// of the restore.
func (d *archiveDamager) isCoveredByVerify(b *recordedBucket, at time.Time) bool {
	if !b.isOpenAt(at) || !b.restored {
		return b.isOpenAt(at)
	}
	return slices.ContainsFunc(d.namesContaining("/cluster/"), func(name string) (intact bool) {
		d.rec.backend.MutateObject(name,
			func(now []byte) []byte { intact = bytes.Equal(now, d.intactObjects[name]); return now })
		return intact && objectEndTime(name).After(b.createEnd) && at.Sub(objectEndTime(name)) > 2*time.Second
	})
}

// checkPlansMatchVerify checks that verification reports a time as restorable if and only if a
// restore to that time can be planned for every bucket.
func (d *archiveDamager) checkPlansMatchVerify(report *maintenance.Report, at time.Time) {
	var refusal error
	for _, name := range []string{"default", "old", "new", "reused", "copy"} {
		if b := d.rec.bucketAt(name, at); name != "default" && b == nil {
			continue
		} else if b != nil && !d.isCoveredByVerify(b, at) {
			return // a bucket was being created, restored or dropped
		}
		_, err := d.c.admin(0).RestoreBucket(d.Context(),
			&pb.RestoreBucketRequest{Bucket: name, To: "plan", AtMs: at.UnixMilli(), AllowInexact: true})
		refusal = cmp.Or(refusal, err)
	}
	if isRestorable(report, at) != (refusal == nil) {
		d.errorf("at %v, verify and restore disagree: %v; %v", at, refusal, report.Problems)
	}
}

func (d *archiveDamager) namesContaining(part string) []string {
	return slices.DeleteFunc(slices.Clone(d.objectNames), func(name string) bool {
		return !strings.Contains(name, part)
	})
}

// objectEndTime returns the time in an object's name.
func objectEndTime(name string) time.Time {
	_, name, _ = strings.Cut(name, "/")
	if n, ok := archive.ParseMetadataName(name); ok {
		return n.At.Next().Time()
	}
	n, _ := archive.ParseName(name)
	return n.End.Next().Time()
}

func (d *archiveDamager) randomRestoreTime() time.Time {
	seconds := int(d.latestRestorable.Sub(d.rec.from) / time.Second)
	return d.latestRestorable.Add(-time.Duration(d.rng.IntN(seconds)) * time.Second)
}

// pickObjects returns a description and the names of a random subset of the archive's objects.
func (d *archiveDamager) pickObjects() (what string, names []string) {
	process := path.Dir(pick(d.rng, d.namesContaining("/log/")...))
	scope := pick(d.rng, "/", "/log/", path.Dir(process), path.Dir(process), process)
	names = d.namesContaining(scope)
	switch at := d.randomRestoreTime(); d.rng.IntN(10) {
	case 0:
		scope = pick(d.rng, process, process, path.Dir(process), path.Dir(process), "/base/", "/cluster/")
		return scope, d.namesContaining(scope)
	case 1:
		return fmt.Sprint(scope, " until ", at), slices.DeleteFunc(names, func(n string) bool {
			return objectEndTime(n).After(at)
		})
	case 2, 3, 9:
		if d.rng.IntN(3) > 0 {
			at = d.latestRestorable.Add(-time.Duration(d.rng.IntN(20)) * time.Second)
		}
		return fmt.Sprint(scope, " from ", at), slices.DeleteFunc(names, func(n string) bool {
			return objectEndTime(n).Before(at)
		})
	case 4:
		until := at.Add(time.Duration(d.rng.IntN(20)) * time.Second)
		return fmt.Sprint(scope, " from ", at, " until ", until),
			slices.DeleteFunc(names, func(n string) bool {
				return objectEndTime(n).Before(at) || objectEndTime(n).After(until)
			})
	case 5:
		name := pick(d.rng, d.namesContaining(pick(d.rng, "/log/", "/cluster/"))...)
		return name, []string{name}
	case 6:
		scope = pick(d.rng, scope, "/base/", "/cluster/")
	default:
		scope = pick(d.rng, "/base/", "+")
	}
	odds := pick(d.rng, 2, 5, 20)
	return fmt.Sprintf("1 in %d of %s", odds, scope), slices.DeleteFunc(d.namesContaining(scope), func(string) bool {
		return d.rng.IntN(odds) > 0
	})
}

// damage removes, truncates or modifies some parts of the archive.
func (d *archiveDamager) damage() {
	if d.rng.IntN(4) == 0 { // like `backup prune`, remove the log objects that packs contain
		d.caseLog = append(d.caseLog, "remove the originals of packs")
		var names []archive.Name
		for _, text := range d.namesContaining("/log/") {
			n, _ := archive.ParseName(strings.TrimPrefix(text, d.clusterFolder+"/"))
			names = append(names, n)
		}
		for i, packed := range archive.ContainedInPacks(names) {
			if packed {
				d.rec.backend.MutateObject(d.clusterFolder+"/"+names[i].String(), func([]byte) []byte { return nil })
			}
		}
	}
	for range pick(d.rng, 1, 1, 1, 2, 3) {
		what, names := d.pickObjects()
		how := pick(d.rng, "remove", "remove", "remove", "truncate", "modify")
		d.caseLog = append(d.caseLog, how+" "+what)
		for _, name := range names {
			d.rec.backend.MutateObject(name, func(b []byte) []byte {
				if how == "remove" || len(b) == 0 {
					return nil
				}
				d.corrupted = true
				d.corruptedBackupOrPack = d.corruptedBackupOrPack ||
					strings.Contains(name, "/base/") || strings.Contains(name, "+")
				if how == "truncate" {
					return b[:d.rng.IntN(len(b))]
				}
				b[d.rng.IntN(len(b))] ^= 1
				return b
			})
		}
	}
}

// runRandomCase damages the archive, restores a bucket, and returns the outcome.
func (d *archiveDamager) runRandomCase() string {
	at, latest, afterPlanning := d.randomRestoreTime(), d.rng.IntN(2) == 0, d.rng.IntN(6) == 0
	if latest {
		at = d.latestRestorable
	}
	return d.restore(pick(d.rng, "old", "new", "reused", "copy"), at, latest, afterPlanning, d.damage)
}

// restore restores a bucket, checks the result, and returns the outcome. It calls damage before the
// restore is planned or, if afterPlanning is set, right after.
func (d *archiveDamager) restore(bucket string, at time.Time, latest, afterPlanning bool, damage func()) string {
	d.numRestores++
	req := &pb.RestoreBucketRequest{
		Bucket: bucket, To: fmt.Sprint("restored", d.numRestores), Apply: true, Cluster: d.clusterFolder,
		AllowInexact: true, // checkContents allows for it
	}
	if !latest {
		req.AtMs = at.UnixMilli()
	}
	d.caseLog = append(d.caseLog, fmt.Sprintf("restore %s at %v (latest: %t, damage after planning: %t)", req.Bucket, at, latest, afterPlanning))
	if !afterPlanning {
		damage()
	}
	plan, err := d.c.admin(0).RestoreBucket(d.Context(), req)
	if afterPlanning {
		damage()
	}
	report := d.verify()
	if !d.corrupted && !afterPlanning { // planning does not read the data
		d.checkPlansMatchVerify(report, at)
	}
	if err != nil {
		d.checkRefusal(report, req.GetBucket(), at, err.Error())
		return outcomeRefused
	}
	defer func() {
		_, err := d.c.admin(0).DropBucket(d.Context(), &pb.DropBucketRequest{Name: req.GetTo()})
		d.must(err)
	}()
	restoredAt := time.UnixMilli(plan.GetAtMs())
	if restoredAt.After(at) || !latest && !restoredAt.Equal(at) {
		d.errorf("unexpected restore time %v", restoredAt)
	}
	if problem := d.awaitRestore(req.GetTo()); problem != "" {
		d.checkRefusal(report, req.GetBucket(), restoredAt, problem)
		if _, err := d.scan(req.GetTo()); err == nil {
			d.errorf("the bucket is open although: %s", problem)
		}
		return outcomeFailedMidway
	}
	d.checkContents(req, restoredAt, time.UnixMilli(plan.GetExactMs()))
	switch {
	case restoredAt.Before(at):
		return outcomeEarlier
	case d.corruptedBackupOrPack:
		return outcomeFallback
	}
	return outcomeExact
}

func (d *archiveDamager) checkRefusal(report *maintenance.Report, bucket string, at time.Time, why string) {
	if d.isCoveredByVerify(d.rec.bucketAt(bucket, at), at) && isRestorable(report, at) {
		d.errorf("verify calls %v restorable, but: %s", at, why)
	}
	if strings.Contains(why, "log/") && strings.Contains(why, "incomplete") && !strings.Contains(why, "disabled") && len(report.Problems) == 0 {
		d.errorf("verify finds no problem, but: %s", why)
	}
}

// checkContents compares a restored bucket with the contents expected from the recorded writes.
func (d *archiveDamager) checkContents(req *pb.RestoreBucketRequest, at, exact time.Time) {
	b := d.rec.bucketAt(req.GetBucket(), at)
	if b == nil {
		d.errorf("the bucket did not exist at %v", at)
		return
	}
	got, err := d.scan(req.GetTo())
	d.must(err)
	want, unsure := b.expectedContents(at, exact)
	for key := range unsure {
		delete(got, key)
		delete(want, key)
	}
	if !maps.Equal(got, want) {
		d.errorf("at %v, the bucket has\n%v, want\n%v", at, got, want)
	}
}

func (d *archiveDamager) scan(bucket string) (map[string]string, error) {
	items := map[string]string{}
	stream, err := d.c.kv(0).Scan(d.Context(), &pb.ScanRequest{Bucket: bucket})
	for err == nil {
		var page *pb.ScanResponse
		page, err = stream.Recv()
		for _, item := range page.GetItems() {
			for _, v := range item.GetVersions() {
				if !v.GetTombstone() {
					items[string(item.GetKey().GetPartitionKey())] = string(v.GetValue())
				}
			}
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return items, err
}
