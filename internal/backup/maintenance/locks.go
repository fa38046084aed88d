package maintenance

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// ExtendObjectLocks extends the S3 Object Lock of every object that is still needed, so that the lock
// lasts for at least the given period from now. It returns the number of those objects. Nodes lock
// an object only when they upload it, but a restore point can need the object long after that lock
// expires. ExtendObjectLocks may be called before or after Apply.
func (p *PrunePlan) ExtendObjectLocks(ctx context.Context, period time.Duration) (int, error) {
	s, a := p.inventory, p.inventory.archive
	unneeded := make(map[string]bool)
	for _, o := range slices.Concat(p.UnneededFullBackups, p.UnneededLogs, p.UnneededMetadata, s.alreadyMergedLogs) {
		unneeded[o.Path()] = !p.isProof(o)
	}
	names := []string{archive.MarkerName}
	for e, err := range s.store.List(ctx, "", "") {
		if err != nil {
			return 0, err
		}
		if !unneeded[e.Name] && !strings.HasPrefix(e.Name, archive.DrillPrefix) {
			names = append(names, p.Cluster+"/"+e.Name)
		}
	}
	until := a.opts.Now().Add(period)
	return len(names), forEachParallel(ctx, a, "extending object locks", names,
		func(ctx context.Context, name string) error {
			err := a.opts.Store.Lock(ctx, name, until)
			if errors.Is(err, store.ErrNotFound) && strings.HasPrefix(name, p.Cluster+"/note/") {
				// Objects under note/, such as retention rules, may be replaced or removed after
				// the listing.
				return nil
			}
			return err
		})
}
