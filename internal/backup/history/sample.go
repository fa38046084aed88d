package history

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

const (
	// maxSampledPeers is the number of nodes whose headers are sampled around each point in time
	// that is checked for gaps.
	maxSampledPeers = 5
	// maxSampledMetadata is how many of the latest cluster metadata changes are checked for nodes
	// that joined or left. Each check reads a few log headers from the time of the change.
	maxSampledMetadata = 64
	// maxConcurrentHeaderReads is the number of headers that are read concurrently.
	maxConcurrentHeaderReads = 32
)

// headerEvidence accumulates the information in log headers that reveals missing objects: how far
// the other nodes had archived, and which cluster metadata existed.
type headerEvidence struct {
	mu sync.Mutex
	// archivedTimes holds, for each node, every ArchivedUntil value that its peers' log headers
	// report for it.
	archivedTimes map[[16]byte]map[causal.HLC]struct{}
	// uploadTimes[node][t] exists if a peer's log header proves that the node had uploaded its log
	// up to time t. The value is the end time of the earliest object with such a header. Headers
	// from older releases prove no upload, so they are left out (see rollback.go).
	uploadTimes map[[16]byte]map[causal.HLC]causal.HLC
	// firstListedAt maps a node to the end time of the earliest log object in which a peer reports
	// that node's progress.
	firstListedAt map[[16]byte]causal.HLC
	// metadataFirstSeen has an entry for each version of the cluster metadata that a log header
	// refers to. The key is the version's fingerprint, and the value is the earliest
	// LogHeader.Metadata.At seen for it.
	metadataFirstSeen map[uint64]causal.HLC
	// overflows holds the periods in which a node's upload queue was full.
	overflows map[spoolOverflow]struct{}
}

// ObserveHeader records a log header as evidence for later calls to Gaps. It is safe for concurrent
// use.
func (h *History) ObserveHeader(n archive.Name, header archive.LogHeader) {
	c := h.evidence
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recordOverflows(n, header)
	if h.logsAfterListing[n] {
		// This header is newer than the listing of the archive. It may refer to other unlisted
		// objects, which would wrongly appear to be missing.
		return
	}
	for _, m := range header.Members {
		if m.Node == n.Node || m.ArchivedUntil == 0 {
			continue
		}
		if c.archivedTimes[m.Node] == nil {
			c.archivedTimes[m.Node] = make(map[causal.HLC]struct{})
		}
		c.archivedTimes[m.Node][m.ArchivedUntil] = struct{}{}
		c.firstListedAt[m.Node] = min(n.End, cmp.Or(c.firstListedAt[m.Node], n.End))
		if header.Metadata.At == 0 {
			continue
		}
		if c.uploadTimes[m.Node] == nil {
			c.uploadTimes[m.Node] = make(map[causal.HLC]causal.HLC)
		}
		c.uploadTimes[m.Node][m.ArchivedUntil] = min(n.End, cmp.Or(c.uploadTimes[m.Node][m.ArchivedUntil], n.End))
	}
	if d := header.Metadata; d.At > 0 {
		c.metadataFirstSeen[d.Fingerprint] = min(d.At, cmp.Or(c.metadataFirstSeen[d.Fingerprint], d.At))
	}
}

// sampleHeaders reads just enough log headers to detect missing objects (see Gaps), and computes
// the latest restorable time, h.Frontier. The number of headers depends on the number of restarts,
// membership changes and breaks in the log, and only logarithmically on the number of objects.
func (h *History) sampleHeaders(ctx context.Context) error {
	h.selectLogs()
	for relisted := false; ; {
		wanted := slices.DeleteFunc(h.headersToSample(), func(n archive.Name) bool {
			return h.sampledHeaders[n] != nil || h.damageByObject[n] != nil
		})
		if len(wanted) > 0 {
			if err := h.readSampledHeaders(ctx, wanted); err != nil {
				return err
			}
			continue
		}
		if relisted {
			return nil
		}
		relisted = true
		h.findFrontier()
		if err := h.relistLaggingLogs(ctx); err != nil {
			return err
		}
	}
}

// selectLogs chooses the log objects to read (h.logs) and groups them by node. It prefers a pack (a
// merge of consecutive log objects) to the original objects. If a pack is damaged, it uses the
// originals. If some of the originals are gone too, it also keeps the damaged pack, so that Gaps
// reports the loss.
func (h *History) selectLogs() {
	names := h.listedLogs
	var damagedPacks []archive.Name
	for n := range h.damageByObject {
		if n.NumEarlierMerged > 0 {
			damagedPacks = append(damagedPacks, n)
		}
	}
	if len(damagedPacks) > 0 {
		names = slices.DeleteFunc(slices.Clone(names), func(n archive.Name) bool {
			return n.NumEarlierMerged > 0 && h.damageByObject[n] != nil
		})
	}
	h.logs = nil
	for i, packed := range archive.ContainedInPacks(names) {
		if !packed {
			h.logs = append(h.logs, names[i])
		}
	}
	h.logs = append(h.logs, packsMissingOriginals(damagedPacks, h.logs)...)
	slices.SortFunc(h.logs, CompareLogs)
	h.nodeLogs, h.processEndTimes = groupLogsByNode(h.logs), nil
	for i := range h.nodeLogs {
		l := &h.nodeLogs[i]
		l.holes = slices.DeleteFunc(l.holes, func(x logHole) bool {
			return h.listing.skips(l.names[x.nextIndex], x.firstMissing, x.lastMissing)
		})
		for _, r := range l.processes {
			h.processEndTimes = append(h.processEndTimes, l.names[r.last].End)
		}
	}
	slices.Sort(h.processEndTimes)
}

// packsMissingOriginals returns the packs (merged log objects) for which at least one of the original,
// unmerged objects is missing from logs.
func packsMissingOriginals(packs, logs []archive.Name) []archive.Name {
	if len(packs) == 0 {
		return nil
	}
	type object struct{ process, number uint64 } // a log object's Name.ProcessID and sequence number
	// A log object covers a range of sequence numbers (several if it is merged). last maps the
	// start of each range to its end.
	last := make(map[object]uint64, len(logs))
	for _, n := range logs {
		last[object{n.ProcessID, n.FirstSeqNum()}] = max(last[object{n.ProcessID, n.FirstSeqNum()}], n.SeqNum)
	}
	return slices.DeleteFunc(packs, func(p archive.Name) bool {
		number := p.FirstSeqNum()
		for number <= p.SeqNum && last[object{p.ProcessID, number}] > 0 {
			number = last[object{p.ProcessID, number}] + 1
		}
		return number > p.SeqNum
	})
}

// headersToSample returns the log objects whose headers must be read to detect gaps in the archive.
// The result depends on the headers read so far, so the caller repeats until it has them all.
func (h *History) headersToSample() []archive.Name {
	var out []archive.Name
	probe := func(l *nodeLog, i int) {
		if i = h.lastReadableIndex(l, i); i >= 0 {
			out = append(out, l.names[i])
		}
	}
	var times []causal.HLC
	for _, n := range h.metadataNames[max(0, len(h.metadataNames)-maxSampledMetadata):] {
		times = append(times, n.At) // a node may have joined or left at each metadata change
	}
	for i := range h.nodeLogs {
		l := &h.nodeLogs[i]
		for j := range l.names {
			if l.mayHoldOverflow(j) { // always true for the node's first object
				probe(l, j)
			}
		}
		probe(l, len(l.names)-1)
		for _, x := range l.holes {
			probe(l, x.prevIndex)
		}
		times = append(times, l.start(), l.end())
	}
	for _, t := range times {
		for i, count := 0, 0; i < len(h.nodeLogs) && count < maxSampledPeers; i++ {
			if l := &h.nodeLogs[i]; l.start() < t && t < l.end() {
				probe(l, l.lastIndexBefore(t))
				count++
			}
		}
	}
	out = h.limitSample(slices.Concat(out, h.nextBisectionProbes(), h.updateDowntimes()))
	slices.SortFunc(out, CompareLogs)
	return slices.Compact(out)
}

// nextBisectionProbes returns the log objects whose headers to read next. When a node's log has
// ended, a binary search of each peer's log finds the last header that lists the node. That header
// records where the node's log should end. Each call advances the searches by one step.
func (h *History) nextBisectionProbes() (out []archive.Name) {
	sampled := slices.SortedFunc(maps.Keys(h.sampledHeaders), CompareLogs)
	searches := make(map[[16]byte]int)
	for k := 1; k < len(sampled); k++ {
		a, b := sampled[k-1], sampled[k]
		l := h.findNodeLog(a.Node)
		if a.Node != b.Node || l == nil {
			continue
		}
		i, _ := slices.BinarySearchFunc(l.names, a, CompareLogs)
		j, _ := slices.BinarySearchFunc(l.names, b, CompareLogs)
		middle := h.lastReadableIndex(l, (i+j)/2)
		if middle <= i {
			middle = h.lastReadableIndex(l, j-1)
		}
		for _, m := range h.sampledHeaders[a].Members {
			if peer := h.findNodeLog(m.Node); h.sampledHeaders[b].HasMember(m.Node) ||
				peer != nil && peer.end() >= b.End {
				continue
			}
			if searches[m.Node]++; searches[m.Node] <= maxSampledPeers && middle > i {
				out = append(out, l.names[middle])
			}
		}
	}
	return out
}

// readSampledHeaders reads the headers of the named objects into h.sampledHeaders. It records damaged and
// deleted objects in h.damaged instead of failing. Deleted objects are to be expected: the sample
// always includes the oldest objects, which a concurrent prune deletes.
func (h *History) readSampledHeaders(ctx context.Context, names []archive.Name) error {
	headers, errs := make([]archive.LogHeader, len(names)), make([]error, len(names))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentHeaderReads)
	for i, n := range names {
		group.Go(func() error {
			headers[i], _, errs[i] = h.openLog(ctx, n)
			headers[i].Segments = initialSegments(n, headers[i].Segments)
			if isDamaged(errs[i]) || errors.Is(errs[i], store.ErrNotFound) {
				return nil
			}
			return errs[i]
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	rearrange := false
	for i, n := range names {
		if errs[i] == nil {
			h.sampledHeaders[n] = &headers[i]
			continue
		}
		h.damageByObject[n], rearrange = errs[i], rearrange || n.NumEarlierMerged > 0
	}
	if rearrange {
		h.selectLogs()
	}
	return nil
}

// findFrontier computes h.Frontier, the time up to which all nodes had archived their writes, from
// the last readable log header of each node.
func (h *History) findFrontier() {
	last := make(map[[16]byte]archive.LogHeader)
	for i := range h.nodeLogs {
		l := &h.nodeLogs[i]
		if j := h.lastReadableIndex(l, len(l.names)-1); j >= 0 && h.sampledHeaders[l.names[j]] != nil {
			last[l.node] = *h.sampledHeaders[l.names[j]]
		}
	}
	h.Frontier = max(h.Frontier, min(archive.Frontier(last), h.completeLogSpans.End()))
}

// relistLaggingLogs lists a node's log again if it ends earlier than its peers report. A listing is
// not atomic, so a header can refer to an object that was written after its folder was listed.
func (h *History) relistLaggingLogs(ctx context.Context) error {
	if h.logsAfterListing != nil {
		return nil
	}
	h.logsAfterListing = make(map[archive.Name]bool)
	for node := range h.evidence.archivedTimes {
		if err := h.relistLog(ctx, node); err != nil {
			return err
		}
	}
	if len(h.logsAfterListing) > 0 {
		h.listedLogs = slices.AppendSeq(slices.Clip(h.listedLogs), maps.Keys(h.logsAfterListing))
		slices.SortFunc(h.listedLogs, CompareLogs)
		h.selectLogs()
	}
	return nil
}

// relistLog adds to h.logsAfterListing the objects that follow the known end of a node's log, if its peers
// report that there are some.
func (h *History) relistLog(ctx context.Context, node [16]byte) error {
	var last archive.Name
	var end causal.HLC
	add := func(e logEntry) bool {
		if h.damageByObject[e.Name] == nil && CompareLogs(e.Name, last) > 0 {
			h.logsAfterListing[e.Name], end = true, max(end, e.End)
		}
		return true
	}
	if l := h.findNodeLog(node); l != nil {
		reported := h.maxReportedTimeBeyond(l)
		if reported == 0 {
			return nil
		}
		last = l.names[len(l.names)-1]
		if err := scanLogs(ctx, h.store, processFolder(node, last.ProcessID), last.String(), add); err != nil || end >= reported {
			return err
		}
	}
	// The node may have restarted, so search all its processes.
	latest, err := listLatest(ctx, h.store, [][16]byte{node}, shifted(last.End, -time.Second))
	for _, e := range latest.entries {
		add(e)
	}
	return err
}
