package membership

import (
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/chacha20poly1305"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/keyring"
)

// Gossip packets are sealed (encrypted and authenticated) with XChaCha20-Poly1305 under the
// cluster's shared keys. The format after the label is
//
//	encryptedPacketType keyID(4) nonce(24) ciphertext tag(16)
//
// The label is authenticated as associated data. Nonces are random; at 24 bytes, collisions are
// negligible.
const (
	// encryptedPacketType marks an encrypted packet. It differs from all memberlist message types.
	encryptedPacketType     = 0x73
	keyIDSize               = 4
	encryptionOverheadBytes = 1 + keyIDSize + chacha20poly1305.NonceSizeX + chacha20poly1305.Overhead
	// KeyGracePeriod is how long packets with a retired key, or without encryption, are still
	// accepted after the switch to a new key.
	KeyGracePeriod = 5 * time.Minute
)

// keyManager holds the packet encryption keys and publishes the current cipherState.
//
// Starling does not use memberlist's built-in encryption. Phasing it in on a running cluster requires
// restarts, and its 12-byte nonces could repeat in a large cluster.
type keyManager struct {
	now func() time.Time

	mu sync.Mutex
	// ownKeys come from this node's cluster metadata. learnedKeys come from peers, and are used
	// only while ownKeys is empty.
	ownKeys, learnedKeys keyring.Ring
	policy               KeyPolicy
	current              atomic.Pointer[cipherState] // while nil, all packets are dropped
}

// KeyPolicy controls how this node uses the cluster's shared keys for gossip.
type KeyPolicy struct {
	// Encrypt enables encryption of outgoing packets.
	Encrypt bool
	// SendKeysToPeers enables sending the keys to peers over gossip streams. It requires that all
	// streams use TLS.
	SendKeysToPeers bool
	// These fields determine when unencrypted packets start to be rejected. AllNodesShareKeys is
	// true if every node now uses the cluster's shared keys. LastNodeWithoutKeysAt is the last time
	// at which that was not the case. Unencrypted packets are accepted while AllNodesShareKeys is
	// false, and for KeyGracePeriod after LastNodeWithoutKeysAt.
	LastNodeWithoutKeysAt time.Time
	AllNodesShareKeys     bool
}

// cipherState is an immutable snapshot of the keys and policy in effect.
type cipherState struct {
	encryptionKey     *packetKey // if nil, packets are sent unencrypted
	decryptionKeys    []*packetKey
	requireEncryption bool   // reject unencrypted packets
	encodedKeys       []byte // keys to send to peers; nil unless distribution is enabled
}

type packetKey struct {
	id   [keyIDSize]byte
	aead cipher.AEAD
}

// UseKeys sets the cluster's shared keys and the policy for using them. Packets encrypted with a
// valid key are accepted regardless of the policy.
func (m *Membership) UseKeys(keys keyring.Ring, policy KeyPolicy) {
	m.transport.keys.setKeys(keys, policy)
}

func (s *keyManager) setKeys(own keyring.Ring, policy KeyPolicy) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ownKeys, s.policy = own, policy
	s.rebuildLocked()
}

// addPeerKeys records keys received from a peer. Keys from this node's own cluster metadata take
// precedence.
func (s *keyManager) addPeerKeys(encodedKeys []byte) {
	wire := &peerpb.AccessDocument{}
	if len(encodedKeys) == 0 || proto.Unmarshal(encodedKeys, wire) != nil {
		return
	}
	keys, err := keyring.FromProto(wire.GetKeys())
	if err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.learnedKeys = s.learnedKeys.Union(keys...)
	if s.current.Load() != nil { // otherwise, packets must be dropped until setKeys supplies a policy
		s.rebuildLocked()
	}
}

// rebuildLocked computes and publishes the cipherState for the current time. The caller must hold
// s.mu.
func (s *keyManager) rebuildLocked() {
	keys, now := s.ownKeys, s.now()
	if len(keys) == 0 {
		keys = s.learnedKeys
	}
	next := &cipherState{}
	for _, k := range keys.AcceptedKeys(now, KeyGracePeriod) {
		next.decryptionKeys = append(next.decryptionKeys, newPacketKey(k))
	}
	next.requireEncryption = s.policy.AllNodesShareKeys && keys.KeyRequired(now, KeyGracePeriod) &&
		now.Sub(s.policy.LastNodeWithoutKeysAt) > KeyGracePeriod
	if k, used := keys.Active(now); used && s.policy.Encrypt {
		next.encryptionKey = newPacketKey(k)
	}
	if s.policy.SendKeysToPeers {
		next.encodedKeys, _ = proto.Marshal(&peerpb.AccessDocument{Keys: keys.Proto()}) // cannot fail
	}
	s.current.Store(next)
}

func newPacketKey(k keyring.Key) *packetKey {
	aead, err := chacha20poly1305.NewX(k.Derive("gossip"))
	if err != nil { // only if the key has the wrong size
		panic(err)
	}
	return &packetKey{[keyIDSize]byte(k.Derive("gossip key id")), aead}
}

// encrypt returns the packet to send, which is unchanged if encryption is disabled. body is the
// part of packet after the cluster label, a header that stays in plaintext.
func (s *cipherState) encrypt(packet, body []byte) []byte {
	if s.encryptionKey == nil {
		return packet
	}
	label := packet[:len(packet)-len(body)]
	out := make([]byte, 0, len(packet)+encryptionOverheadBytes)
	out = append(out, label...)
	out = append(out, encryptedPacketType)
	out = append(out, s.encryptionKey.id[:]...)
	nonce := out[len(out) : len(out)+chacha20poly1305.NonceSizeX]
	_, _ = rand.Read(nonce) // it never fails
	return s.encryptionKey.aead.Seal(out[:len(out)+len(nonce)], nonce, body, label)
}

var errNotEncrypted = errors.New("the message is not encrypted with a key of this cluster")

// decrypt returns the plaintext of body, which is the part of packet after the cluster label. An
// unencrypted body is returned unchanged, or rejected if encryption is required.
func (s *cipherState) decrypt(packet, body []byte) ([]byte, error) {
	if len(body) == 0 || body[0] != encryptedPacketType {
		if s.requireEncryption {
			return nil, errNotEncrypted
		}
		return body, nil
	}
	if len(body) < encryptionOverheadBytes {
		return nil, errNotEncrypted
	}
	label, id, rest := packet[:len(packet)-len(body)], body[1:1+keyIDSize], body[1+keyIDSize:]
	for _, k := range s.decryptionKeys {
		if string(k.id[:]) == string(id) {
			nonce, sealed := rest[:chacha20poly1305.NonceSizeX], rest[chacha20poly1305.NonceSizeX:]
			return k.aead.Open(nil, nonce, sealed, label)
		}
	}
	return nil, errNotEncrypted
}
