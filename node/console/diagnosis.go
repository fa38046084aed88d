package console

import (
	"context"
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/doctor"
)

// partitionTiles returns the tiles for the partitions that lack replicas.
func partitionTiles(s *client.Status) []statTile {
	h := s.PartitionHealth
	if h == nil {
		return nil
	}
	tile := func(name string, count int, class string) statTile {
		if count == 0 {
			class = classOK
		}
		return statTile{Name: name, Value: fmt.Sprintf("%d of %d", count, s.Partitions), Class: class}
	}
	unavailable := tile("Unavailable partitions", h.Unavailable, classCritical)
	if h.Unavailable > 0 {
		unavailable.Note = "no strict quorum in " + pluralize(len(h.UnavailableBuckets), "bucket", "buckets")
	}
	return []statTile{unavailable, tile("Under-replicated partitions", h.UnderReplicated, classWarning)}
}

// withoutTokenOwners hides the users and IDs of expiring tokens from the health checks, because all users
// of the console share the cached findings.
type withoutTokenOwners struct{ doctor.Cluster }

func (c withoutTokenOwners) Status(ctx context.Context, opts ...client.CallOption) (*client.Status, error) {
	s, err := c.Cluster.Status(ctx, opts...)
	if err != nil {
		return nil, err
	}
	for i := range s.ExpiringTokens {
		s.ExpiringTokens[i].User, s.ExpiringTokens[i].ID = "", ""
	}
	return s, nil
}
