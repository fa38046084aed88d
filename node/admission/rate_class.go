package admission

import (
	"slices"

	"github.com/starling-db/starling/internal/protocol/leaseitem"
	"github.com/starling-db/starling/node/quota"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The functions in this file decide which allowances of a rate quota a request uses.

// isLeaseRequest reports whether req reads, acquires, renews or releases a lease. A request that imitates
// package lease gains priority over its user's other requests, but no higher rate.
func isLeaseRequest(req any) bool {
	switch r := req.(type) {
	case *pb.ChangeRequest:
		if r.GetDelete() {
			return leaseitem.IsValue(r.GetCondition().GetValue())
		}
		hasTTL := r.GetTtl().GetMs() > 0 || r.GetTtl().GetKeep().GetMs() > 0
		return r.GetCondition() != nil && hasTTL && leaseitem.IsValue(r.GetPut())
	case *pb.WaitChangeRequest:
		return r.GetBucket() == leaseitem.DefaultBucket || r.GetKnown().GetActor() == leaseitem.ReadActor
	case *pb.GetRequest, *pb.OwnRequest:
		return requestItem(req, 0).bucket == leaseitem.DefaultBucket
	}
	return false
}

// isFree reports whether req is part of a read that another node charges, or only ends a turn, for which
// other transactions wait.
func isFree(req any) bool {
	switch r := req.(type) {
	case *pb.OwnRequest:
		return r.GetDigestOnly()
	case *pb.TransactRequest:
		return len(r.GetActions()) == 0 && len(r.GetToken()) == 0
	}
	return false
}

// onlyDeletes reports whether req deletes items and writes nothing else.
func onlyDeletes(req any) bool {
	switch r := req.(type) {
	case *pb.DeleteRequest, *pb.BatchDeleteRequest, *pb.DeleteRangeRequest:
		return true
	case *pb.ChangeRequest:
		return r.GetDelete()
	case *pb.TransactRequest:
		stores := func(a *pb.TransactAction) bool { return a.GetWrite() != nil && !a.GetDelete() }
		return slices.ContainsFunc(r.GetActions(), (*pb.TransactAction).GetDelete) &&
			!slices.ContainsFunc(r.GetActions(), stores)
	}
	return false
}

// commitsInTurn reports whether req is a transaction with a ticket. If it were throttled, other users would
// wait for its turn. The ticket is not verified, so it must not make req free.
func commitsInTurn(req any) bool {
	r, ok := req.(*pb.TransactRequest)
	return ok && len(r.GetTicket()) > 0 && len(r.GetActions()) > 0
}

// pacedWork returns the class that pays for what req reads without returning it, and whether req waits for
// that class. Gets and puts do not wait: what they read is returned, or was paid for when it was written.
func pacedWork(req any) (w quota.Work, waits bool) {
	small, bulk := quota.Work{Class: quota.PacedSmall}, quota.Work{Class: quota.PacedBulk}
	query := func(omitsValues bool) quota.Work {
		if omitsValues {
			return quota.Work{Class: quota.PacedBulk, IsRange: true}
		}
		return quota.Work{Class: quota.PacedSmall, IsRange: true}
	}
	switch r := req.(type) {
	case *pb.QueryRequest:
		return query(r.GetKeysOnly() || r.GetCountOnly()), true
	case *pb.QueryIndexRequest:
		return query(r.GetKeysOnly()), true
	case *pb.DeleteRangeRequest:
		return quota.Work{Class: quota.PacedBulk, IsRange: true, RemovesReadBytes: true}, true
	case *pb.BatchDeleteRequest:
		return quota.Work{Class: quota.PacedBulk, RemovesReadBytes: true}, true
	case *pb.DeleteRequest:
		return quota.Work{Class: quota.PacedSmall, RemovesReadBytes: true}, true
	case *pb.TouchRequest, *pb.TransactRequest:
		return small, true
	case *pb.ChangeRequest:
		if _, isPut := r.GetAction().(*pb.ChangeRequest_Put); !isPut {
			return small, true
		}
	}
	return bulk, false
}
