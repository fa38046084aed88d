package auth

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/security/identity"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ErrInvalidQuota is returned for an invalid change of a user's quota.
var ErrInvalidQuota = errors.New("invalid quota")

// Quota holds a user's maximum rates in the whole cluster. Zero means no limit.
type Quota struct{ RequestsPerSecond, BytesPerSecond uint64 }

// quotaState is a last-write-wins register that holds a user's quota.
type quotaState struct {
	Quota
	changedAt causal.HLC
}

// supersedes reports whether q wins a merge with o. The limits break ties.
func (q quotaState) supersedes(o quotaState) bool {
	return cmp.Or(cmp.Compare(q.changedAt, o.changedAt), cmp.Compare(q.RequestsPerSecond, o.RequestsPerSecond),
		cmp.Compare(q.BytesPerSecond, o.BytesPerSecond)) > 0
}

func (q quotaState) proto(user string) *pb.UserQuota {
	return &pb.UserQuota{
		User: user, RequestsPerSecond: q.RequestsPerSecond, BytesPerSecond: q.BytesPerSecond,
		ChangedHlc: uint64(q.changedAt),
	}
}

func mergeQuotas(a, b map[string]quotaState) map[string]quotaState {
	out := make(map[string]quotaState, len(a))
	maps.Copy(out, a)
	for user, q := range b {
		if q.supersedes(out[user]) {
			out[user] = q
		}
	}
	return out
}

func quotasToProto(quotas map[string]quotaState) (out []*pb.UserQuota) {
	for _, user := range slices.Sorted(maps.Keys(quotas)) {
		out = append(out, quotas[user].proto(user))
	}
	return out
}

func quotasFromProto(in []*pb.UserQuota) map[string]quotaState {
	out := make(map[string]quotaState, len(in))
	for _, w := range in {
		out[w.GetUser()] = quotaState{Quota{w.GetRequestsPerSecond(), w.GetBytesPerSecond()}, causal.HLC(w.GetChangedHlc())}
	}
	return out
}

func (d *Document) activeQuotas() map[string]Quota {
	out := map[string]Quota{}
	for user, q := range d.quotas {
		if q.Quota != (Quota{}) {
			out[user] = q.Quota
		}
	}
	return out
}

// Quotas returns the quotas of the users that have one. The caller must not modify the map.
func (m *Manager) Quotas() map[string]Quota { return m.current.Load().quotas }

// ListQuotas is like Quotas, but returns the API form, sorted by user.
func (m *Manager) ListQuotas() []*pb.UserQuota {
	return slices.DeleteFunc(quotasToProto(m.current.Load().doc.quotas), func(q *pb.UserQuota) bool {
		return q.GetRequestsPerSecond() == 0 && q.GetBytesPerSecond() == 0
	})
}

// ValidateQuota returns an error that matches ErrInvalidQuota unless req is well formed.
func ValidateQuota(req *pb.SetUserQuotaRequest) error {
	if err := identity.ValidateAnyUserName(req.GetUser()); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidQuota, err)
	}
	switch {
	case req.RequestsPerSecond == nil && req.BytesPerSecond == nil:
		return fmt.Errorf("%w: no limit was specified", ErrInvalidQuota)
	case max(req.GetRequestsPerSecond(), req.GetBytesPerSecond()) > math.MaxInt64:
		return fmt.Errorf("%w: a limit must be between 0 and 2^63-1", ErrInvalidQuota)
	}
	return nil
}

// SetQuota changes the limits that req sets, and returns the user's quota. req must have passed
// ValidateQuota.
func (m *Manager) SetQuota(req *pb.SetUserQuotaRequest) (*pb.UserQuota, error) {
	var q quotaState
	err := m.update(func(d *Document) (_ *Document, err error) {
		q = d.quotas[req.GetUser()]
		if q.changedAt, err = m.opts.Clock.NowAfter(q.changedAt); err != nil {
			return nil, err
		}
		if req.RequestsPerSecond != nil {
			q.RequestsPerSecond = req.GetRequestsPerSecond()
		}
		if req.BytesPerSecond != nil {
			q.BytesPerSecond = req.GetBytesPerSecond()
		}
		next := *d
		next.quotas = mergeQuotas(d.quotas, map[string]quotaState{req.GetUser(): q})
		if _, exists := d.quotas[req.GetUser()]; exists {
			return next.withEncoding() // a full document must not prevent lifting a limit
		}
		return next.withEncodingWithinLimit()
	})
	if err != nil {
		return nil, err
	}
	return q.proto(req.GetUser()), nil
}
