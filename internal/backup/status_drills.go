package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/backup/store"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// MaxDrillBytes is the maximum size of a drill report.
const MaxDrillBytes = 64 << 10

// Drills stores the reports of drills (rehearsed restores and failovers) in the archive, and uses
// them to assess the buckets' recovery objectives. It is safe for concurrent use.
type Drills struct {
	opts    *Options
	conn    *archiveConn
	planner *restore.Planner
	cache   drillCache
}

// Record saves the report of a drill in the archive. It is idempotent.
func (ds *Drills) Record(ctx context.Context, d *pb.Drill) error {
	st, key, err := ds.conn.open(ctx)
	if err != nil {
		return err
	}
	report, err := proto.Marshal(d)
	if err != nil {
		return err
	}
	name := archive.DrillName(time.UnixMilli(d.GetBegunMs()))
	st = st.Sub(store.ClusterFolder(ds.opts.Metadata.Snapshot().ClusterID))
	if err := history.WriteNote(ctx, st, key, ds.opts.Rand, name, report); err != nil {
		return fmt.Errorf("failed to save the drill report: %w", err)
	}
	return nil
}

// List returns the latest drill reports of a cluster, newest first.
func (ds *Drills) List(ctx context.Context, cluster string, limit int) ([]*pb.Drill, error) {
	read, err := ds.read(ctx, cluster, nil, func(read []namedDrill) bool { return len(read) >= limit })
	if err != nil {
		return nil, err
	}
	out := make([]*pb.Drill, len(read))
	for i, d := range read {
		out[i] = d.Drill
	}
	return out, nil
}

// namedDrill is a drill report and the name of the archive object that stores it.
type namedDrill struct {
	name string
	*pb.Drill
}

// maxDrillsRead bounds the number of reports that Drills.read considers.
const maxDrillsRead = 1000

// read returns a cluster's drill reports, newest first. Before it reads each report, it calls
// enough() with the reports so far, and stops if the result is true. The parameter known holds
// cached reports, which are not downloaded again.
func (ds *Drills) read(
	ctx context.Context, cluster string, known []namedDrill, enough func([]namedDrill) bool,
) ([]namedDrill, error) {
	reader, err := ds.planner.Reader(ctx)
	if err != nil {
		return nil, err
	}
	folder, err := reader.FindFolder(ctx, cluster)
	if err != nil {
		return nil, err
	}
	st, key := reader.Archive()
	st = st.Sub(folder)
	var drills []namedDrill
	for entry, err := range st.List(ctx, archive.DrillPrefix, "") {
		if err != nil {
			return nil, err
		}
		if drills = append(drills, namedDrill{name: entry.Name}); len(drills) > maxDrillsRead {
			drills = drills[1:]
		}
	}
	slices.Reverse(drills)
	for i := range drills {
		if enough(drills[:i]) {
			return drills[:i], nil
		}
		d := &drills[i]
		if k := slices.IndexFunc(known, func(k namedDrill) bool { return k.name == d.name }); k >= 0 {
			d.Drill = known[k].Drill
		} else if d.Drill, err = readDrill(ctx, st, key, d.name); history.IsCold(err) {
			return drills[:i], nil // the remaining reports are even older
		} else if err != nil {
			return nil, err
		}
	}
	return drills, nil
}

// filterRestoreDrills returns the reports of restore drills. It drops failover drills, which do not
// test backups. A damaged report is kept, because it may belong to a restore drill.
func filterRestoreDrills(all []namedDrill) []namedDrill {
	return slices.DeleteFunc(slices.Clone(all), func(d namedDrill) bool { return d.GetFailover() != nil })
}

// readDrill reads a drill report. If the report is damaged, readDrill returns a placeholder whose
// Problems field describes the damage. It returns no error in that case, so that the other reports
// can still be listed.
func readDrill(ctx context.Context, st *store.Store, key archive.Key, name string) (*pb.Drill, error) {
	o, err := history.Open(ctx, st, key, name)
	d := new(pb.Drill)
	if err == nil {
		if proto.Unmarshal(o.HeaderPayload, d) == nil {
			return d, nil
		}
		err = &archive.DamagedError{Name: name, Err: errors.New("invalid drill report")}
	}
	if errors.As(err, new(*archive.DamagedError)) && !history.IsCold(err) {
		return &pb.Drill{Problems: []string{err.Error()}}, nil
	}
	return nil, err
}
