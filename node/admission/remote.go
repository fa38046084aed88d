package admission

import (
	"cmp"
	"time"

	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Distances describes the node's distance from other datacenters.
type Distances interface {
	// RemoteAllowance returns the extra time for requests that wait for the farthest datacenter, or 0.
	RemoteAllowance() time.Duration
	// RequestAllowance returns the extra time for the datacenters that a read or write must wait for.
	RequestAllowance(bucket string, partitionKey []byte, level *pb.Consistency, write bool) time.Duration
}

// RemoteLimits limits the requests that wait for another datacenter. They are slow even on an idle
// node, so they would lower and fill a limit that they shared with local requests.
type RemoteLimits struct {
	distances Distances
	adaptive  *adaptive.Limiter // for single-item requests with small values
	share     *inflight.Gate    // leaves a quarter of --max-in-flight to local requests
}

func newRemoteLimits(o Options) *RemoteLimits {
	share := o.MaxInFlight - o.MaxInFlight/4
	return &RemoteLimits{
		distances: o.Distances,
		share:     inflight.New(int64(share), 0),
		adaptive: adaptive.NewLimiter(adaptive.Options{
			Min: minAdaptiveLimit, Initial: initialAdaptiveLimit, Max: share,
		}, o.Now),
	}
}

// Limit returns the current adaptive concurrency limit.
func (r *RemoteLimits) Limit() int { return r.adaptive.Limit() }

// Allowance returns the extra time that a data request or forwarded write gets because it waits
// for another datacenter. It is 0 for a local request.
func (r *RemoteLimits) Allowance(req any) time.Duration {
	if r.distances == nil || r.distances.RemoteAllowance() == 0 {
		return 0
	}
	return r.requestAllowance(req)
}

type readRequest interface {
	GetBucket() string
	GetOptions() *pb.ReadOptions
}

type writeRequest interface {
	GetBucket() string
	GetOptions() *pb.WriteOptions
}

// requestAllowance classifies a request. One partition stands for all those of a multi-item request.
func (r *RemoteLimits) requestAllowance(req any) time.Duration {
	var key []byte
	if keyed, ok := req.(interface{ GetKey() *pb.ItemKey }); ok {
		key = keyed.GetKey().GetPartitionKey()
	}
	switch m := req.(type) {
	case readRequest:
		return r.distances.RequestAllowance(cmp.Or(m.GetBucket(), metadata.DefaultBucket), key, m.GetOptions().GetR(), false)
	case writeRequest:
		return r.distances.RequestAllowance(cmp.Or(m.GetBucket(), metadata.DefaultBucket), key, m.GetOptions().GetW(), true)
	case *peerpb.Forward:
		message := m.ProtoReflect()
		field := message.WhichOneof(message.Descriptor().Oneofs().ByName("request"))
		if field == nil || field.Message() == nil {
			return 0
		}
		return r.requestAllowance(message.Get(field).Message().Interface())
	case *peerpb.GuaranteedForward:
		return r.requestAllowance(m.GetWrite())
	case *pb.TransactRequest, *pb.TransactGetRequest, *peerpb.TransactionStep:
		return r.distances.RemoteAllowance()
	}
	return 0
}
