package model

// heal ends all faults and checks the result. It starts all nodes, delivers hints, runs
// anti-entropy and watermark rounds, and finally delivers long-delayed messages.
func (w *world) heal() {
	w.log("-- heal")
	for i := range w.nodes {
		w.start(i)
	}
	late := w.messages
	w.messages = nil
	for k, m := range late {
		if k%3 > 0 {
			w.deliver(m, false)
		}
	}
	w.converge()
	checker{w}.checkFinalState()
	if w.violation == "" {
		w.runRoundsAndCheckGC()
		checker{w}.checkFinalState()
	}
	w.log("-- late messages")
	for _, m := range late {
		w.deliver(m, true) // a duplicate for most messages
	}
	for i := range numOwners {
		for item := range numItems {
			w.read(item, 1<<i, false)
		}
	}
	w.converge()
	checker{w}.checkFinalState()
}

// converge delivers all hints and runs anti-entropy on all pairs, often enough for a rebuilt
// owner's data to reach all other owners.
func (w *world) converge() {
	for range 2 {
		w.handOffAll()
		for range 2 {
			for p := range ownerPairs {
				w.exchangePair(p)
			}
		}
		for i := range numOwners {
			w.raiseLowWatermark(i)
		}
	}
}

// handOffAll delivers every hint to every owner that is up.
func (w *world) handOffAll() {
	for from := range numNodes {
		for item := range numItems {
			for p := range numOwners {
				if w.nodes[p].up {
					w.sendHint(from, item, p)
					w.deliverHints()
				}
			}
		}
	}
}

func (w *world) deliverHints() {
	for k := len(w.messages) - 1; k >= 0 && w.messages[k].kind == hintMessage; k-- {
		m := w.messages[k]
		w.messages = w.messages[:k]
		w.deliver(m, false)
	}
}

// exchangePair runs a complete anti-entropy session for pair p.
func (w *world) exchangePair(p int) {
	w.exchanges[p].active = false
	for range numItems {
		w.exchangeItem(p, false)
		if !w.exchanges[p].active {
			return
		}
	}
}

// runFullRound runs every phase of a round, as far as the nodes' states allow.
func (w *world) runFullRound(leader int) {
	w.startRound(leader)
	for i := range numNodes {
		w.closeTimestamp(i)
	}
	for p := range ownerPairs {
		w.exchangePair(p)
	}
	w.commitRound()
}

// runRoundsAndCheckGC runs the two rounds that a healthy partition needs to collect all garbage. The second
// round's GC threshold is the first round's watermark, so time must advance before the first.
func (w *world) runRoundsAndCheckGC() {
	top := w.wallClock(0)
	for i := range w.nodes {
		top = max(top, w.nodes[i].clock, w.wallClock(i))
	}
	for range 2 {
		w.now += int(top.Millis()) + 200 - int(w.wallClock(0).Millis())
		top = w.wallClock(0)
		w.runFullRound(0)
		for i := range numOwners {
			w.raiseLowWatermark(i)
		}
	}
	for i := range numOwners {
		w.purge(i)
	}
	checker{w}.checkPurged()
}
