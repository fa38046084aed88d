package dynamodb

import (
	"context"
	"sync"

	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/node"
)

// unverifiedMemory limits the large bodies whose signatures have not been verified. A signature covers
// the body, so anyone who knows a key ID can send one. These bodies therefore share no pool with
// authenticated requests, and the keys of one user get at most half of their pool.
type unverifiedMemory struct {
	pool         *inflight.MemoryPool
	bytesPerUser int64
	// poolsByUser maps a user name to a *inflight.MemoryPool. Only users with an access key appear.
	poolsByUser sync.Map
}

func newUnverifiedMemory(backend *node.APIBackend) *unverifiedMemory {
	size := int64(backend.Memory.Receiving / 4)
	return &unverifiedMemory{pool: inflight.NewMemoryPool(size), bytesPerUser: size / 2}
}

// unverifiedQuota is the part of an unverifiedMemory that one request holds.
type unverifiedQuota struct {
	api              *api
	userPool         *inflight.MemoryPool // set by reserve
	ofUser, ofServer inflight.Reservation
}

// reserve waits for the user's pool first, so that one user's backlog never waits ahead of other users.
func (q *unverifiedQuota) reserve(ctx context.Context, user string, size int64) error {
	m := q.api.unverified
	pool, _ := m.poolsByUser.LoadOrStore(user, inflight.NewMemoryPool(m.bytesPerUser))
	q.userPool = pool.(*inflight.MemoryPool)
	if err := q.api.node.ReserveMemory(ctx, q.userPool, &q.ofUser, size, maxMemoryWait); err != nil {
		return err
	}
	return q.api.node.ReserveMemory(ctx, m.pool, &q.ofServer, q.ofUser.Bytes(), maxMemoryWait)
}

func (q *unverifiedQuota) contended() bool {
	return q.userPool.Contended() || q.api.unverified.pool.Contended()
}

func (q *unverifiedQuota) release() {
	q.ofServer.Release()
	q.ofUser.Release()
}
