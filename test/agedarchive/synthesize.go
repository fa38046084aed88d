package agedarchive

import (
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
)

// synthesize adds the workload to the archive and to the disks of the stopped nodes.
func (c *Cluster) synthesize(buckets []*bucket) {
	processes, random := c.adoptProcesses(), rand.NewChaCha8([32]byte{})
	for from := c.Workload.Start; from.Before(c.Workload.End); {
		// A step ends at each full backup, which needs the items of that time.
		to := slices.MinFunc([]time.Time{from.Truncate(time.Minute).Add(time.Minute), c.Workload.End}, time.Time.Compare)
		var segments [numNodes][][]archive.Item
		for w := range c.Workload.Writes(from, to) {
			var items []archive.Item
			for _, b := range buckets {
				items = append(items, b.apply(w, causal.Actor(processes[w.coordinator()].lastLog.ProcessID), random)...)
			}
			segments[w.coordinator()] = append(segments[w.coordinator()], items)
		}
		var uploads errgroup.Group
		for i, p := range processes {
			uploads.Go(func() error { return c.archiveStep(p, from, segments[i], buckets) })
		}
		c.must(uploads.Wait())
		from = to
	}
	time.Sleep(time.Until(c.Workload.End))
	for i, p := range processes {
		s := c.Storage(i)
		c.must(removeSpool(s.Disk().ScratchFS(), c.configs[i].Dir))
		c.must(errors.Join(c.storeItems(s, buckets), advanceArchiver(s, p), s.Close()))
	}
}

// removeSpool deletes a node's spool, because a change feed would infer from an old file that the spool has all later
// changes. A snapshot of the disk would bring back a file whose removal was not synced.
func removeSpool(fs vfs.FS, dataDir string) error {
	dir, err := fs.OpenDir(dataDir)
	if err != nil {
		return err
	}
	return errors.Join(fs.RemoveAll(path.Join(dataDir, "spool")), dir.Sync(), dir.Close())
}

// archiveStep archives a process's segments, one for each second after from.
func (c *Cluster) archiveStep(p *process, from time.Time, segments [][]archive.Item, buckets []*bucket) (err error) {
	now, interval := from, config.Default().ArchiveInterval
	for _, items := range segments {
		now = now.Add(time.Second)
		if err = errors.Join(err, p.spoolSegment(now, items)); now.Sub(c.Workload.Start)%interval == 0 {
			err = errors.Join(err, p.uploadLog(c.t.Context(), now))
		}
	}
	if slices.ContainsFunc(c.FullBackups, now.Equal) {
		err = errors.Join(err, p.uploadFullBackup(c.t.Context(), now, buckets))
	}
	return err
}

// adoptProcesses reads what each node has uploaded.
func (c *Cluster) adoptProcesses() (processes []*process) {
	folder := c.Store.Backend.Store().Sub(c.folder)
	entries, _ := c.Store.page(c.folder, "", math.MaxInt)
	for i := range numNodes {
		s, err := spool.Open(spool.Options{FS: vfs.NewMem(), Dir: "/spool", MaxPendingBytes: math.MaxInt64})
		c.must(err)
		p := &process{cluster: c, spool: s}
		for _, e := range entries {
			if name, ok := archive.ParseName(strings.TrimPrefix(e.Name, c.folder+"/")); ok && name.Node == c.ID(i) {
				o, err := history.Open(c.t.Context(), folder, c.Key, name.String())
				c.must(err)
				c.must(p.adopt(name, o))
			}
		}
		processes = append(processes, p)
	}
	return processes
}

// storeItems gives a node the final state of all items, with which an undo and a drill compare the archive.
func (c *Cluster) storeItems(s *storage.Store, buckets []*bucket) error {
	clock := causal.NewClock(time.Now, time.Second, s.HLCBound())
	clock.RaiseBound(causal.MaxHLC)
	s.UseClock(clock)
	var merges []storage.MergeRequest
	for _, b := range buckets {
		for key, state := range b.states {
			merges = append(merges, storage.MergeRequest{Key: b.storageKey(key), Policy: b.policy, State: state, Sync: true})
		}
	}
	return errors.Join(s.Merge(c.t.Context(), merges)...)
}

// advanceArchiver updates a node's saved progress to that of p. The node would otherwise treat the
// synthesized period as downtime, and repeat the last full backup.
func advanceArchiver(s *storage.Store, p *process) error {
	var progress peerpb.ArchiveMemory
	var fullBackups peerpb.ArchiveBases
	return errors.Join(
		editMeta(s, "node/archive", &progress, func() {
			progress.Archived = uint64(p.lastLog.End)
			for _, peer := range progress.GetTold() {
				peer.Archived = progress.GetArchived()
			}
		}),
		editMeta(s, "node/bases", &fullBackups, func() {
			for _, b := range fullBackups.GetBases() {
				b.Floor, b.End = uint64(p.lastFullBackup.From), uint64(p.lastFullBackup.End)
			}
		}),
		// This is a list of absent nodes in format 1, which is empty and complete up to the end of the log.
		s.SetMeta("node/archive-absences", binary.BigEndian.AppendUint64([]byte{1}, uint64(p.lastLog.End))))
}

func editMeta(s *storage.Store, key string, m proto.Message, edit func()) error {
	b, err := s.Meta(key)
	if err == nil && len(b) == 0 {
		err = errors.New("the node has not saved " + key)
	}
	if err = errors.Join(err, proto.Unmarshal(b, m)); err != nil {
		return err
	}
	edit()
	if b, err = proto.Marshal(m); err != nil {
		return err
	}
	return s.SetMeta(key, b)
}
