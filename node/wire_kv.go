package node

import (
	"context"

	"github.com/starling-db/starling/internal/transport/inprocess"
	"github.com/starling-db/starling/node/kv"
	"github.com/starling-db/starling/node/transaction"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// openKV creates the key-value service and the transaction manager.
func (n *Node) openKV() {
	n.kv = kv.New(kv.Options{
		Config: n.cfg, Rand: n.opts.Rand, Clock: n.clock, Metadata: n.metadataManager, Cluster: n.view,
		Buckets:        n.buckets,
		SealerProvider: n.sharedKeys, Gate: n.admission, Coordinator: n.coordinator,
		Replicas: n.replicas, Peers: n.peers,
		ChangeFeed: n.backup.Feed, Workers: n.workers, ChangeWaiters: &n.changeWaiters, Ready: n.status.Ready(),
		Stopping: n.stoppingCtx, Memory: n.memory, Tables: n.opts.Tables, PastItems: n.backup.Items,
		RingChanges: n.replicationLag, ListHints: n.listHints,
	})
	registers := kv.NewRegisters(n.kv)
	if n.opts.WrapRegisters != nil {
		registers = n.opts.WrapRegisters(registers)
	}
	n.transactions = transaction.New(transaction.Options{
		Registers: registers, Metadata: n.metadataManager, Store: n.store, Clock: n.clock,
		Rand: n.opts.Rand, Log: n.log, Observer: n.opts.TransactionObserver, Cluster: n.view, Peers: n.peers,
		ClockConfirmed: n.status.ClockConfirmed,
	})
	n.coordinator.SetLockResolver(n.transactions)
}

// listHints describes the hints on all members that answer. The admin service is created after the key-value service.
func (n *Node) listHints(ctx context.Context) []*pb.HintStatus {
	reply, _ := n.admin.Hints(ctx, &pb.HintsRequest{}) // a silent member causes no error
	return reply.GetHints()
}

// dataServices lists the gRPC services for items, which the client port and the HTTP API share.
func (n *Node) dataServices() []inprocess.Service {
	return []inprocess.Service{
		{ServiceDesc: n.admission.KVServiceDesc(), Impl: n.kv},
		{ServiceDesc: n.admission.GuaranteesServiceDesc(), Impl: kv.NewSessionGuarantees(n.kv)},
		{ServiceDesc: n.admission.IndexesServiceDesc(), Impl: kv.NewIndexes(n.kv, n.indexes)},
		{ServiceDesc: n.admission.TransactionsServiceDesc(), Impl: kv.NewTransactions(n.kv, n.transactions)},
	}
}
