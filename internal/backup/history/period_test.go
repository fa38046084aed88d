package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/long"
)

// describeCut lists what a cut reads and reports. It observes the headers as reading the cut would, and then
// lists the gaps again.
func (c *modelCluster) describeCut(cut *ConsistentCut, err error) string {
	if err != nil {
		return err.Error()
	}
	h := cut.History()
	lines := []string{fmt.Sprint("planned: ", cut.MissingParts(), cut.ProvisionalWarnings(), h.LookaheadGaps(cut.at),
		cut.minBackupWatermark, cut.backups.damageErrs)}
	for _, n := range h.logs {
		if n.From < LookaheadEnd(cut.at) && n.End > cut.lookbackStart() {
			lines = append(lines, n.String())
			if o := c.objects[n.String()]; !o.isDamaged {
				h.ObserveHeader(n, *o.log)
			}
		}
	}
	return strings.Join(append(lines, fmt.Sprint("read: ", cut.MissingParts())), "\n")
}

// answers returns the results of all kinds of planning for one time, and the view that the first one used.
func (c *modelCluster) answers(h *History, at, earlier int) (out []string, view *History) {
	ctx, b := c.t.Context(), Bucket{ID: 7, Created: withinSecond(0), Linearizable: true}
	add := func(values ...any) { out = append(out, fmt.Sprint(values...)) }
	add("frontier ", h.Frontier, h.End())
	cut, err := h.PlanPartialCut(ctx, b, boundaryAt(at), boundaryAt(0))
	if add(c.describeCut(cut, err)); err == nil {
		view = cut.History()
	}
	add(c.describeCut(h.PlanCut(ctx, b, boundaryAt(at), boundaryAt(0))))
	add(h.IsInexactAt(ctx, boundaryAt(at)))
	add(h.InexactTimes(ctx, boundaryAt(at-2), boundaryAt(at)))
	add(c.describeCut(h.PlanChangesFromLog(ctx, b, boundaryAt(earlier), boundaryAt(at))))
	// The records of an old transaction, or an accepted loss, need an earlier cut.
	add(c.describeCut(h.PlanCut(ctx, b, boundaryAt(earlier), boundaryAt(0))))
	return out, view
}

// firstDifference returns the first lines that differ.
func firstDifference(a, b []string) (lineA, lineB string) {
	a, b = strings.Split(strings.Join(a, "\n")+"\nend", "\n"), strings.Split(strings.Join(b, "\n")+"\nend", "\n")
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return a[i], b[i]
		}
	}
	return "", ""
}

func TestPartialListingPlansLikeAFullOne(t *testing.T) {
	var numSkippedBefore, numSkippedAfter, numWidened int
	for seed := range uint64(long.Rounds(100)) {
		c := newRandomArchive(t, seed)
		s := c.open()
		for range 6 {
			at := 3 + c.rng.IntN(c.now+100)
			earlier := max(1, at-c.randomDuration())
			full, err := Read(t.Context(), s, testKey)
			must(t, err)
			// The clock is only a hint, so it may be wrong.
			latest, err := ReadLatest(t.Context(), s, testKey, boundaryAt(c.now+[]int{0, 0, 99999, -3000}[c.rng.IntN(4)]).Time())
			must(t, err)
			want, _ := c.answers(full, at, earlier)
			got, view := c.answers(latest, at, earlier)
			if gotLine, wantLine := firstDifference(got, want); gotLine != wantLine {
				t.Errorf("seed %d, at %s:\n got %s\nwant %s", seed, archive.FormatBoundary(boundaryAt(at)), gotLine, wantLine)
			}
			switch {
			case view == nil:
			case !view.SkipsLog():
				numWidened++
			case slices.ContainsFunc(view.listing.unlisted, func(u unlistedRange) bool { return u.earliest > boundaryAt(at) }):
				numSkippedAfter++
			default:
				numSkippedBefore++
			}
		}
	}
	t.Logf("%d plans skipped only earlier log, %d skipped later log, and %d listed everything",
		numSkippedBefore, numSkippedAfter, numWidened)
	if min(numSkippedBefore, numSkippedAfter, numWidened) == 0 {
		t.Error("a kind of plan was not reached")
	}
}

// planningRequests returns the requests for planning a restore to an hour after a full backup, with the given
// hours of log before and after that hour.
func planningRequests(t *testing.T, hoursBefore, hoursAfter int) int64 {
	c := newModelCluster(t, 1, 4)
	c.run(hoursBefore * 3600 / c.tick)
	c.fullBackup(0, archive.NumLeaves-1, c.now-60, false)
	at := c.now + 3600
	c.run((1+hoursAfter)*3600/c.tick + 2)
	h, err := ReadLatest(t.Context(), c.open(), testKey, boundaryAt(c.now).Time())
	must(t, err)
	var cut *ConsistentCut
	for range 2 { // a command plans its cut more than once
		cut, err = h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0)}, boundaryAt(at), boundaryAt(0))
		must(t, err)
	}
	requests := c.takeRequests()
	_, err = cut.EstimateBytes(t.Context(), func([]byte) bool { return true })
	if must(t, err); c.numPages.Load() > 0 {
		t.Errorf("the estimate listed %d pages", c.numPages.Load())
	}
	return requests
}

func TestPlanningRequestsIgnoreTheArchivesAge(t *testing.T) {
	young := planningRequests(t, 3, 0)
	before, after := planningRequests(t, 30, 0), planningRequests(t, 3, 30)
	t.Logf("%d requests; %d with 30 hours before the full backup, %d with 30 hours after the time", young, before, after)
	if before > young+6 || after > young+24 {
		t.Errorf("the requests grow from %d to %d with earlier log, and to %d with later log", young, before, after)
	}
}

// irregularLog returns an archive whose nodes restart, and upload at very different rates.
func irregularLog(t *testing.T, seed uint64) *modelCluster {
	c := newModelCluster(t, seed, 1)
	for range 8 {
		c.tick = []int{1, 2, 60}[c.rng.IntN(3)]
		c.now += (c.tick - c.now%c.tick) % c.tick
		c.run(c.rng.IntN(1000))
		c.nodes[c.rng.IntN(3)].restarts = c.rng.IntN(2) == 0
	}
	if c.open(); seed%2 == 0 {
		c.prune(boundaryAt(c.now/3), boundaryAt(c.now/2))
	}
	return c
}

func TestListingHasEachObjectOfAPeriodOnce(t *testing.T) {
	for seed := range uint64(long.Rounds(20)) {
		c, rng := irregularLog(t, seed), rand.New(rand.NewPCG(seed, 3))
		s := c.open()
		s.ListsWholeFolders = seed%4 == 3
		nodes, err := listNodes(t.Context(), s)
		must(t, err)
		l, err := listLatest(t.Context(), s, nodes, boundaryAt(rng.IntN(2*c.now)))
		must(t, err)
		for _, length := range []int{100, c.now / 4, 2 * c.now} {
			start := rng.IntN(c.now) - length/2
			from, to := boundaryAt(start), boundaryAt(start+length)
			l, err = l.including(t.Context(), s, from, to)
			must(t, err)
			counts := make(map[archive.Name]int)
			for _, e := range l.entries {
				counts[e.Name]++
			}
			for _, text := range c.names {
				n, ok := archive.ParseName(text)
				if !ok {
					continue
				}
				want := 1
				if (n.End <= from || n.End > to) && l.skips(n, n.SeqNum, n.SeqNum) {
					want = 0
				}
				if counts[n] != want {
					t.Fatalf("seed %d: %s is listed %d times, want %d", seed, text, counts[n], want)
				}
			}
		}
	}
}

func TestLogsSinceNeedsFewRequests(t *testing.T) {
	c := newModelCluster(t, 1, 2)
	c.run(10_000)
	since := boundaryAt(c.now - 100)
	names, err := logsSince(t.Context(), c.open(), c.nodes[0].id, since)
	must(t, err)
	if len(names) != 50 || names[0].From != since {
		t.Errorf("got %d objects from %s on, want 50", len(names), names[0])
	}
	if requests := c.takeRequests(); requests > 5 {
		t.Errorf("the listing took %d requests, want at most 5", requests)
	}
}

// The log can be pruned between the first listing and a later one.
func TestCoveringNoticesAPrune(t *testing.T) {
	c := newModelCluster(t, 1, 30)
	c.run(500)
	h, err := ReadLatest(t.Context(), c.open(), testKey, boundaryAt(c.now).Time())
	must(t, err)
	c.prune(boundaryAt(3000), boundaryAt(6000))
	c.open()
	_, err = h.PlanChangesFromLog(t.Context(), Bucket{ID: 7}, boundaryAt(4000), boundaryAt(5000))
	if !strings.Contains(fmt.Sprint(err), "pruned") {
		t.Errorf("got %v, want a refusal that mentions pruning", err)
	}
}

// Skipping relies on end times that never decrease, so a log that shows otherwise is listed in full.
func TestEndTimesOutOfOrderPreventSkipping(t *testing.T) {
	c := newModelCluster(t, 1, 30)
	c.run(300)
	c.nodes[0].archived, c.now = c.now-90, c.now-90
	c.run(300)
	h, err := ReadLatest(t.Context(), c.open(), testKey, boundaryAt(c.now).Time())
	must(t, err)
	view, err := h.Covering(t.Context(), boundaryAt(8000), causal.MaxHLC)
	if must(t, err); view.SkipsLog() {
		t.Error("the view skips log")
	}
}
