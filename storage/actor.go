package storage

import (
	"context"
	"encoding/binary"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
)

// An actor (the ID under which a replica appears in an item's version vector) must never create a
// version on a record that lacks one of its earlier versions. Coordinators replicate a version
// before it is durable, so a process normally generates a new actor for each record, and each
// restart adds an entry to the item's version vector.
//
// While a node is down, such entries cannot be pruned. A record whose vector has become long
// therefore gets a durable actor, which is reused after a restart. Reuse is safe even after a
// crash, because the versions of a durable actor are replicated only after the local fsync. See
// docs/internals/causality.md.
const (
	// durableActorStartVectorLen is the version vector length at which a record switches to a
	// durable actor, one that is reused after a restart.
	durableActorStartVectorLen = 48
	// durableActorStopVectorLen is the version vector length below which a record stops using its
	// durable actor.
	durableActorStopVectorLen = 24
)

// ActorAllocator chooses the actor (version vector ID) of each new version. It also decides whether
// this process may use the directory's durable actors, which are the actors that outlive a restart.
type ActorAllocator struct {
	engine *engine
	// rollbackCount counts the disk rollbacks that were detected. Each one retires all durable
	// actors.
	rollbackCount        monotonicValue
	durableActorsAllowed atomic.Bool
}

// AllowDurableActors allows this process to use durable actors, which are reused across restarts.
// Call it once another node has confirmed that the directory was not rolled back, or if there is no
// other node.
func (a *ActorAllocator) AllowDurableActors() { a.durableActorsAllowed.Store(true) }

// RetireDurableActors permanently stops the use of all existing durable actors, which are otherwise
// reused across restarts. Call it when the directory is found to have been rolled back: its records
// may lack versions that their actors created.
func (a *ActorAllocator) RetireDurableActors() error {
	return a.engine.raiseMonotonic(context.Background(), &a.rollbackCount, a.rollbackCount.durable.Load()+1)
}

// durableProcessID returns the value that a record stores in place of a process ID if its actor is
// reused across restarts. The value changes only when a disk rollback is detected.
func (a *ActorAllocator) durableProcessID() uint64 {
	id := a.engine.dir.identity.Load().NodeID
	return max(binary.BigEndian.Uint64(id[8:])+a.rollbackCount.durable.Load(), 1)
}

// assignActor sets the actor (version vector ID) under which the item's next version is created. It
// keeps the record's actor if this process may still use it, and otherwise generates a new one. The
// caller must hold the item's latch.
func (a *ActorAllocator) assignActor(ctx context.Context, it *itemUpdate) error {
	if it.new.actorProcessID == a.engine.processID {
		return nil
	}
	durable, trusted, vectorLen := a.durableProcessID(), a.durableActorsAllowed.Load(), 0
	for i := range it.old.state.Versions {
		vectorLen = max(vectorLen, len(it.old.state.Versions[i].Past.Vector()))
	}
	if it.new.actorProcessID == durable {
		if trusted && vectorLen >= durableActorStopVectorLen {
			return nil
		}
		// The record is about to switch to an actor whose writes are replicated before the local
		// fsync. The replicated state must not include a version by the durable actor that a crash
		// could still lose.
		if err := a.engine.pendingCommit(it.key).Wait(ctx); err != nil {
			return err
		}
	}
	actor, err := a.randomActor()
	if err != nil {
		return err
	}
	it.new.actorProcessID, it.new.actor = a.engine.processID, actor
	if trusted && vectorLen >= durableActorStartVectorLen {
		it.new.actorProcessID = durable
	}
	return nil
}

func (a *ActorAllocator) randomActor() (causal.Actor, error) {
	for {
		if n, err := a.engine.randomUint64(); err != nil || !causal.Actor(n).Reserved() {
			return causal.Actor(n), err
		}
	}
}
