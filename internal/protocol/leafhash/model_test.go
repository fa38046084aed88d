package leafhash

import "testing"

// This model explores every interleaving of one read with the writes of two replicas. One returns the
// item with its leaf hash, and the other only its leaf hash. Equal hashes must prove what equal digests
// do: that the second replica held the returned version at some time during the read, and that the
// version is durable there. The quorum state machine, which has its own exhaustive tests, then cannot
// tell the two apart.

// rules has one switch for each rule of storage.Store.MarkLeaf and its callers.
type rules struct {
	markBeforeItem  bool // the leaf is read before the item; otherwise after it
	checkAfterItem  bool // the hash is omitted if a write has begun since the leaf was read
	skipChanging    bool // the confirming replica does not use a leaf that is being written
	waitForCommit   bool // the confirming replica waits until the leaf is durable
	omitIfNotStored bool // the hash is omitted if the item is absent
}

// leafContent is the versions of the item and its neighbor, and serves as their hash. Version 0 is absent.
type leafContent struct{ item, neighbor int8 }

type modelReplica struct {
	stored, leaf leafContent
	durable      int8 // the newest version of the item that is synced
	writes       int8 // odd during a write
}

// successors returns the states after the next step of a write or an fsync.
func (r modelReplica) successors() (next []modelReplica) {
	const maxItem, maxNeighbor = 2, 1
	with := func(change func(*modelReplica)) {
		c := r
		change(&c)
		next = append(next, c)
	}
	switch {
	case r.writes%2 == 0:
		with(func(c *modelReplica) { c.writes++ })
		with(func(c *modelReplica) { c.durable = c.stored.item })
	case r.stored != r.leaf:
		with(func(c *modelReplica) { c.leaf, c.writes = c.stored, c.writes+1 })
	default:
		for version := r.stored.item + 1; version <= maxItem; version++ {
			with(func(c *modelReplica) { c.stored.item = version })
		}
		if r.stored.neighbor < maxNeighbor {
			with(func(c *modelReplica) { c.stored.neighbor++ })
		}
	}
	return next
}

// modelRead is the progress of the read on one replica.
type modelRead struct {
	step    int8
	hash    leafContent
	hasHash bool
	writes  int8
	version int8 // the version that was read, or that was durable at the reply
}

const stepDone = 3

type modelState struct {
	replicas [2]modelReplica
	reads    [2]modelRead
	// held has a bit for each version that the confirming replica has stored since the read began. It
	// is zero before then.
	held uint8
}

func (r rules) stepValueRead(replica modelReplica, read modelRead) (next []modelRead) {
	markStep, itemStep := int8(0), int8(1)
	if !r.markBeforeItem {
		markStep, itemStep = 1, 0
	}
	step := read.step
	read.step++
	switch step {
	case markStep:
		read.hash, read.hasHash, read.writes = replica.leaf, replica.writes%2 == 0, replica.writes
	case itemStep:
		next = append(next, read) // the record has been lost without a change to the leaf
		read.version = replica.stored.item
	default:
		isCurrent := read.writes == replica.writes || !r.checkAfterItem
		read.hasHash = read.hasHash && isCurrent && (read.version != 0 || !r.omitIfNotStored)
	}
	return append(next, read)
}

func (r rules) stepConfirmation(replica modelReplica, read modelRead) []modelRead {
	switch {
	case read.step == 0:
		read.step, read.hash, read.hasHash = 1, replica.leaf, replica.writes%2 == 0 || !r.skipChanging
	case r.waitForCommit && replica.durable < read.hash.item:
		return nil
	default:
		read.step, read.version = stepDone, replica.durable
	}
	return []modelRead{read}
}

func (r rules) successors(s modelState) (next []modelState) {
	if s.held == 0 {
		begun := s
		begun.held = 1 << s.replicas[1].stored.item
		next = append(next, begun)
	}
	for i, stepRead := range []func(modelReplica, modelRead) []modelRead{r.stepValueRead, r.stepConfirmation} {
		if s.reads[i].step == stepDone {
			continue
		}
		for _, replica := range s.replicas[i].successors() {
			n := s
			n.replicas[i] = replica
			n.replicas[0].durable = 0 // irrelevant, as is a replica that has answered
			if i == 1 && n.held != 0 {
				n.held |= 1 << n.replicas[1].stored.item
			}
			next = append(next, n)
		}
		if s.held == 0 {
			continue
		}
		for _, read := range stepRead(s.replicas[i], s.reads[i]) {
			n := s
			if n.reads[i] = read; read.step == stepDone {
				n.replicas[i], n.reads[i].writes = modelReplica{}, 0
			}
			next = append(next, n)
		}
	}
	return next
}

// explore returns the number of final states in which the hashes match, and one in which they prove too
// little, if there is any.
func (r rules) explore() (confirmed int, violation *modelState) {
	seen, stack := map[modelState]bool{}, []modelState{{}}
	for len(stack) > 0 {
		s := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		value, confirmation := s.reads[0], s.reads[1]
		isDone := value.step == stepDone && confirmation.step == stepDone
		if isDone && value.hasHash && confirmation.hasHash && value.hash == confirmation.hash {
			if s.held&(1<<value.version) == 0 || confirmation.version < value.version {
				return confirmed, &s
			}
			confirmed++
		}
		for _, n := range r.successors(s) {
			if !seen[n] {
				seen[n], stack = true, append(stack, n)
			}
		}
	}
	return confirmed, nil
}

func TestModelOfLeafHashes(t *testing.T) {
	all := rules{true, true, true, true, true}
	if confirmed, violation := all.explore(); violation != nil || confirmed == 0 {
		t.Fatalf("%d confirmed reads; violation: %+v", confirmed, violation)
	}
	for name, remove := range map[string]func(*rules){
		"markBeforeItem":  func(r *rules) { r.markBeforeItem = false },
		"checkAfterItem":  func(r *rules) { r.checkAfterItem = false },
		"skipChanging":    func(r *rules) { r.skipChanging = false },
		"waitForCommit":   func(r *rules) { r.waitForCommit = false },
		"omitIfNotStored": func(r *rules) { r.omitIfNotStored = false },
	} {
		weakened := all
		remove(&weakened)
		if _, violation := weakened.explore(); violation == nil {
			t.Errorf("no violation without the rule %s", name)
		}
	}
}
