package history

import (
	"context"
	"strings"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// ShadowedObjects lists the objects of a cluster that were deleted or overwritten in a versioned store,
// and may have to be read from an older version.
type ShadowedObjects struct {
	// Deleted has the newest version of each deleted object, which the store keeps behind a delete
	// marker. It includes pruned objects, but no notes (see notePrefix) and no log objects that
	// were merged into a larger one.
	Deleted []store.Version
	// Overwritten are the names of the objects with several versions.
	Overwritten map[string]bool
}

// FindShadowedObjects lists all versions in a cluster's folder. That is slower than listing the objects,
// because it includes everything that was pruned and has not expired. The result is empty if the
// store does not list versions.
func FindShadowedObjects(ctx context.Context, s *store.Store) (ShadowedObjects, error) {
	f := shadowFinder{ShadowedObjects: ShadowedObjects{Overwritten: make(map[string]bool)}}
	if s.Versions == nil {
		return f.ShadowedObjects, nil
	}
	for v, err := range s.Versions.List(ctx, "") {
		if cannotListVersions(err) {
			break
		}
		if err != nil {
			return ShadowedObjects{}, err
		}
		f.add(v)
	}
	return f.ShadowedObjects, nil
}

// shadowFinder builds a ShadowedObjects from versions in listing order.
type shadowFinder struct {
	ShadowedObjects
	prevName string       // object name of the previously listed version
	pack     archive.Name // most recently listed pack (merged log object)
}

// add processes the next listed version, and records whether its object was overwritten or deleted.
func (f *shadowFinder) add(v store.Version) {
	if v.Name == f.prevName {
		f.Overwritten[v.Name] = true
		return
	}
	f.prevName = v.Name
	// A pack (merged log object) sorts next to the last of the objects that were merged into it.
	// Removing those objects from Deleted right away bounds memory use.
	if n, ok := archive.ParseName(v.Name); ok && n.NumEarlierMerged > 0 {
		f.pack = n
		for len(f.Deleted) > 0 && f.inPack(f.Deleted[len(f.Deleted)-1].Name) {
			f.Deleted = f.Deleted[:len(f.Deleted)-1]
		}
	}
	if !v.IsCurrent && !strings.HasPrefix(v.Name, notePrefix) && !f.inPack(v.Name) {
		f.Deleted = append(f.Deleted, v)
	}
}

// inPack reports whether the most recently listed pack (merged log object) contains the named
// object.
func (f *shadowFinder) inPack(name string) bool {
	n, ok := archive.ParseName(name)
	p := f.pack
	return ok && n.Kind == archive.KindLog && n.ProcessID == p.ProcessID && n.NumEarlierMerged < p.NumEarlierMerged &&
		p.FirstSeqNum() <= n.FirstSeqNum() && n.SeqNum <= p.SeqNum
}
