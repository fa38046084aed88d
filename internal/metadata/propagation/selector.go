package propagation

// maxFingerprints limits the number of fingerprints that a peerSelector remembers.
const maxFingerprints = 4096

// peerSelector chooses the peer to fetch metadata from. Merging the same metadata twice has no
// effect, so the selector remembers the fingerprints (hashes) that it has merged and skips peers
// that advertise them. The selector need not look for peers that are behind: such a peer sees this
// node's fingerprint and fetches the metadata itself.
type peerSelector struct {
	mergedFingerprints map[uint64]bool // hashes of the metadata versions already merged
	failedPeers        map[Peer]bool   // peers whose fetch failed since clearFailures
}

// choose returns a peer whose metadata has not been merged yet. It picks randomly among the
// eligible peers with the highest epoch. local is this node's fingerprint, and pick returns a
// number in [0, n).
func (s *peerSelector) choose(local uint64, peers []Peer, pick func(n int) int) (chosen Peer, ok bool) {
	s.markMerged(local)
	var best []Peer
	for _, p := range peers {
		switch {
		case s.mergedFingerprints[p.Fingerprint] || s.failedPeers[p]:
		case len(best) > 0 && p.Epoch < best[0].Epoch:
		case len(best) > 0 && p.Epoch > best[0].Epoch:
			best = append(best[:0], p)
		default:
			best = append(best, p)
		}
	}
	if len(best) == 0 {
		return Peer{}, false
	}
	return best[pick(len(best))], true
}

// markMerged records that the local metadata already includes the version with the given
// fingerprint.
func (s *peerSelector) markMerged(fingerprint uint64) {
	if s.mergedFingerprints == nil || len(s.mergedFingerprints) >= maxFingerprints &&
		!s.mergedFingerprints[fingerprint] {
		s.mergedFingerprints = make(map[uint64]bool)
	}
	s.mergedFingerprints[fingerprint] = true
}

// markFailed excludes a peer after a failed fetch. Other peers with the same fingerprint remain
// eligible.
func (s *peerSelector) markFailed(p Peer) {
	if s.failedPeers == nil {
		s.failedPeers = make(map[Peer]bool)
	}
	s.failedPeers[p] = true
}

// clearFailures makes all failed peers eligible again.
func (s *peerSelector) clearFailures() { clear(s.failedPeers) }
