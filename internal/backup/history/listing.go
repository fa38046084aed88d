package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

const (
	// namesPerPage is the number of names that S3 returns for one request.
	namesPerPage = 1000
	// maxConcurrentListings is the number of listings that run in parallel.
	maxConcurrentListings = 16
	// maxRangeParts is the number of parts into which a long range is divided after each page.
	maxRangeParts = 8
)

// logEntry is a listed log object.
type logEntry struct {
	archive.Name
	size int64
}

// logListing is an immutable listing of log objects that may skip some. It has the first and the last objects
// of every process. An object that was in the store is either in entries or in a range of unlisted.
type logListing struct {
	entries  []logEntry
	unlisted []unlistedRange
}

func joinListings(parts []logListing) (l logListing) {
	for _, p := range parts {
		l.entries, l.unlisted = append(l.entries, p.entries...), append(l.unlisted, p.unlisted...)
	}
	return l
}

// inParallel returns the results of f for all inputs, in order.
func inParallel[T, R any](ctx context.Context, inputs []T, f func(context.Context, T) (R, error)) ([]R, error) {
	results := make([]R, len(inputs))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentListings)
	for i, input := range inputs {
		group.Go(func() (err error) {
			results[i], err = f(ctx, input)
			return err
		})
	}
	return results, group.Wait()
}

func nodeFolder(node [16]byte) string { return fmt.Sprintf("%s/%x/", archive.KindLog, node) }

func processFolder(node [16]byte, process uint64) string {
	return fmt.Sprintf("%s%016x/", nodeFolder(node), process)
}

// pastFolder returns the name after which a listing skips a folder. "0" sorts right after "/".
func pastFolder(folder string) string { return folder[:len(folder)-1] + "0" }

// scanLogs lists the objects with a prefix after a name, until more returns false.
func scanLogs(ctx context.Context, s *store.Store, prefix, after string, more func(logEntry) bool) error {
	for entry, err := range s.List(ctx, prefix, after) {
		if err != nil {
			return err
		}
		if n, ok := archive.ParseName(entry.Name); ok && !more(logEntry{n, entry.Size}) {
			break
		}
	}
	return nil
}

// scanFrom lists the objects of the range's process from the given number on, until more returns false.
func (u unlistedRange) scanFrom(ctx context.Context, s *store.Store, number uint64, more func(logEntry) bool) error {
	folder := processFolder(u.node, u.process)
	return scanLogs(ctx, s, folder, fmt.Sprintf("%s%010d", folder, number), more)
}

// probe returns the first object of the range's process from the given number on, or nil.
func (u unlistedRange) probe(ctx context.Context, s *store.Store, number uint64) (next *logEntry, err error) {
	err = u.scanFrom(ctx, s, number, func(e logEntry) bool {
		next = &e
		return false
	})
	return next, err
}

// listNodes returns the nodes that have log objects.
func listNodes(ctx context.Context, s *store.Store) (nodes [][16]byte, err error) {
	for after := ""; ; after = pastFolder(nodeFolder(nodes[len(nodes)-1])) {
		known := len(nodes)
		err := scanLogs(ctx, s, string(archive.KindLog)+"/", after, func(e logEntry) bool {
			nodes = append(nodes, e.Node)
			return false
		})
		if err != nil || len(nodes) == known {
			return nodes, err
		}
	}
}

// processHead is the start of one process's log.
type processHead struct {
	entries []logEntry
	rest    *unlistedRange // nil if entries has all objects
	// seekTime is the time from which the rest is listed.
	seekTime causal.HLC
}

// listHeads returns the first objects of each of a node's processes.
func listHeads(ctx context.Context, s *store.Store, node [16]byte) (heads []processHead, err error) {
	for after := ""; ; {
		var rest *unlistedRange
		err := scanLogs(ctx, s, nodeFolder(node), after, func(e logEntry) bool {
			if len(heads) == 0 || heads[len(heads)-1].entries[0].ProcessID != e.ProcessID {
				heads = append(heads, processHead{})
			}
			h := &heads[len(heads)-1]
			if n := len(h.entries); n < maxInitialLogObjects || h.entries[n-1].SeqNum == e.SeqNum ||
				e.FirstSeqNum() <= maxInitialLogObjects {
				h.entries = append(h.entries, e)
				return true
			}
			rest = &unlistedRange{
				node: node, process: e.ProcessID, first: e.SeqNum, end: noEnd, earliest: e.End, latest: causal.MaxHLC,
			}
			h.rest = rest
			return false
		})
		if err != nil || rest == nil {
			return heads, err
		}
		after = pastFolder(processFolder(node, rest.process))
	}
}

// listLatest lists the first and the last objects of each process of the given nodes, and all objects that
// end after since.
func listLatest(ctx context.Context, s *store.Store, nodes [][16]byte, since causal.HLC) (logListing, error) {
	headsByNode, err := inParallel(ctx, nodes, func(ctx context.Context, node [16]byte) ([]processHead, error) {
		return listHeads(ctx, s, node)
	})
	if err != nil {
		return logListing{}, err
	}
	for _, heads := range headsByNode {
		slices.SortFunc(heads, func(a, b processHead) int { return cmp.Compare(a.entries[0].End, b.entries[0].End) })
		for i := range heads {
			if heads[i].seekTime = since; i+1 < len(heads) {
				// A process probably ends where the next one starts. If it ends later, more of it is listed.
				heads[i].seekTime = min(since, heads[i+1].entries[0].From)
			}
		}
	}
	parts, err := inParallel(ctx, slices.Concat(headsByNode...), func(ctx context.Context, h processHead) (logListing, error) {
		return h.listTail(ctx, s)
	})
	return joinListings(parts), err
}

// listTail lists a process's objects from about h.seekTime on, and at least the last one.
func (h processHead) listTail(ctx context.Context, s *store.Store) (l logListing, err error) {
	if l.entries = h.entries; h.rest == nil {
		return l, nil
	}
	tail := *h.rest
	interval := meanInterval(h.entries[0].SeqNum, h.entries[0].End, tail)
	for {
		number, ok := tail.nextTailProbe(h.seekTime, interval)
		if !ok {
			break
		}
		next, err := tail.probe(ctx, s, number)
		if err != nil {
			return l, err
		}
		before, after, found := tail.split(number, next)
		if found {
			interval = meanInterval(tail.first, tail.earliest, after)
		}
		if tail = before; found && next.End <= h.seekTime {
			before.numProbes = 0
			l.unlisted, tail = append(l.unlisted, before), after
		}
	}
	err = tail.scanFrom(ctx, s, tail.first, func(e logEntry) bool {
		l.entries = append(l.entries, e)
		return true
	})
	return l, err
}

// meanInterval returns the mean time between the objects from the one with the given number and end time up
// to the first one of u.
func meanInterval(number uint64, end causal.HLC, u unlistedRange) time.Duration {
	return time.Duration((u.earliest.Millis()-end.Millis())/int64(max(u.first-number, 1))) * time.Millisecond
}

// including returns a listing that also has all objects that end in (from, to], and the object before them
// of each process.
func (l logListing) including(ctx context.Context, s *store.Store, from, to causal.HLC) (logListing, error) {
	narrowed, err := inParallel(ctx, l.unlisted, func(ctx context.Context, u unlistedRange) ([]unlistedRange, error) {
		return u.narrow(ctx, s, from, to)
	})
	if err != nil {
		return l, err
	}
	out := logListing{entries: slices.Clip(l.entries)}
	var pending []unlistedRange
	for _, u := range slices.Concat(narrowed...) {
		if u.overlaps(from, to) {
			pending = append(pending, u)
		} else {
			u.numProbes = 0
			out.unlisted = append(out.unlisted, u)
		}
	}
	for len(pending) > 0 {
		pages, err := inParallel(ctx, pending, func(ctx context.Context, u unlistedRange) (logListing, error) {
			return u.listPage(ctx, s)
		})
		if err != nil {
			return l, err
		}
		listed := joinListings(pages)
		out.entries, pending = append(out.entries, listed.entries...), listed.unlisted
	}
	return out, nil
}

// narrow divides the range until the parts that overlap (from, to] have few other objects.
func (u unlistedRange) narrow(ctx context.Context, s *store.Store, from, to causal.HLC) (parts []unlistedRange, err error) {
	for pending := []unlistedRange{u}; len(pending) > 0; {
		u, pending = pending[0], pending[1:]
		number, ok := u.nextProbe(from, to)
		if !ok || !u.overlaps(from, to) {
			parts = append(parts, u)
			continue
		}
		next, err := u.probe(ctx, s, number)
		if err != nil {
			return nil, err
		}
		before, after, found := u.split(number, next)
		if pending = append(pending, before); found {
			pending = append(pending, after)
		}
	}
	return parts, nil
}

// listPage lists the start of the range with one request. It divides the rest into ranges that can be listed
// in parallel, whose times are meaningless.
func (u unlistedRange) listPage(ctx context.Context, s *store.Store) (l logListing, err error) {
	next := u.end
	err = u.scanFrom(ctx, s, u.first, func(e logEntry) bool {
		if e.SeqNum >= u.end {
			return false
		}
		if len(l.entries) >= namesPerPage-1 && e.SeqNum > u.first && !s.ListsWholeFolders {
			next = e.SeqNum
			return false
		}
		l.entries = append(l.entries, e)
		return true
	})
	l.entries = slices.DeleteFunc(l.entries, func(e logEntry) bool { return e.SeqNum >= next })
	// Packs and pruning decide how many numbers a page spans. Assume that the next pages span slightly fewer.
	perPage := max((next-u.first)*99/100, 1)
	numPages := (u.end - next + perPage - 1) / perPage
	step := (numPages + maxRangeParts - 1) / maxRangeParts * perPage
	for ; next < u.end; next += step {
		l.unlisted = append(l.unlisted, unlistedRange{node: u.node, process: u.process, first: next, end: min(next+step, u.end)})
	}
	return l, err
}

// earliestStart returns the earliest time that the listed objects which end after t reach back to, or t.
func (l logListing) earliestStart(t causal.HLC) causal.HLC {
	start := t
	for _, e := range l.entries {
		if e.End > t {
			start = min(start, e.From)
		}
	}
	return start
}

// skips reports whether the listing has skipped a number in [first, last] of the process that wrote n.
func (l logListing) skips(n archive.Name, first, last uint64) bool {
	return slices.ContainsFunc(l.unlisted, func(u unlistedRange) bool {
		return u.process == n.ProcessID && u.node == n.Node && u.first <= last && first < u.end
	})
}
