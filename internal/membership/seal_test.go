package membership

import (
	"bytes"
	"net"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/security/keyring"
)

func keyWithAge(age time.Duration, secret byte) keyring.Key {
	return keyring.Key{CreatedMs: time.Now().Add(-age).UnixMilli(), Secret: [keyring.SecretSize]byte{secret}}
}

// TestAcceptedPackets checks which gossip packets a node accepts, depending on the keyrings and key
// policies of the sender and the receiver.
func TestAcceptedPackets(t *testing.T) {
	old, new, other := keyWithAge(time.Hour, 1), keyWithAge(2*time.Minute, 2), keyWithAge(time.Hour, 3)
	label := []byte("label")
	for name, c := range map[string]struct {
		from, to                    keyring.Ring
		senderEncrypts, mustEncrypt bool          // the sender encrypts; the receiver requires encryption
		sharedFor                   time.Duration // time since some node last lacked the keys
		accepted                    bool
	}{
		"plaintext":                     {accepted: true},
		"plaintext to a node with keys": {to: keyring.Ring{old}, accepted: true},
		"plaintext when all encrypt":    {to: keyring.Ring{old}, mustEncrypt: true, sharedFor: time.Hour},
		"plaintext just after key sharing": {
			to: keyring.Ring{old}, mustEncrypt: true, sharedFor: time.Minute, accepted: true,
		},
		"plaintext while the key is new": {to: keyring.Ring{new}, mustEncrypt: true, accepted: true},
		"sealed": {
			from: keyring.Ring{old}, to: keyring.Ring{old}, senderEncrypts: true,
			mustEncrypt: true, sharedFor: time.Hour, accepted: true,
		},
		"to a node that does not encrypt": {
			from: keyring.Ring{old}, to: keyring.Ring{old}, senderEncrypts: true, accepted: true,
		},
		"by the previous key": {
			from: keyring.Ring{old}, to: keyring.Ring{new, old},
			senderEncrypts: true, mustEncrypt: true, accepted: true,
		},
		"by a newer key": {
			from: keyring.Ring{new, old}, to: keyring.Ring{new, old},
			senderEncrypts: true, mustEncrypt: true, accepted: true,
		},
		"by a key that was replaced": {
			from: keyring.Ring{old}, to: keyring.Ring{keyWithAge(30*time.Minute, 4), old},
			senderEncrypts: true, mustEncrypt: true,
		},
		"by an unknown key": {
			from: keyring.Ring{other}, to: keyring.Ring{old}, senderEncrypts: true, mustEncrypt: true,
		},
		"unknown key, plaintext allowed": {from: keyring.Ring{other}, to: keyring.Ring{old}, senderEncrypts: true},
	} {
		from, to := &keyManager{now: time.Now}, &keyManager{now: time.Now}
		from.setKeys(c.from, KeyPolicy{Encrypt: c.senderEncrypts})
		to.setKeys(c.to, KeyPolicy{
			AllNodesShareKeys: c.mustEncrypt, LastNodeWithoutKeysAt: time.Now().Add(-c.sharedFor),
		})
		body := []byte("a message of gossip")
		packet := from.current.Load().encrypt(append(bytes.Clone(label), body...), body)
		if encrypted := !bytes.Contains(packet, body); encrypted != c.senderEncrypts || encrypted &&
			len(packet) != len(label)+len(body)+encryptionOverheadBytes {
			t.Errorf("%s: encrypted: %v, with %d bytes", name, encrypted, len(packet))
		}
		got, err := to.current.Load().decrypt(packet, packet[len(label):])
		if (err == nil) != c.accepted || err == nil && !bytes.Equal(got, body) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

// TestDamagedPackets checks that decryption fails if a packet is corrupted or truncated at any
// byte.
func TestDamagedPackets(t *testing.T) {
	s := &keyManager{now: time.Now}
	s.setKeys(keyring.Ring{keyWithAge(time.Hour, 1)}, KeyPolicy{Encrypt: true, AllNodesShareKeys: true})
	label, body := []byte("label"), []byte("message")
	packet := s.current.Load().encrypt(append(bytes.Clone(label), body...), body)
	for i := range packet {
		changed := bytes.Clone(packet)
		changed[i]++
		if got, err := s.current.Load().decrypt(changed, changed[len(label):]); err == nil {
			t.Errorf("byte %d changed: %q", i, got)
		}
		if i >= len(label) {
			if got, err := s.current.Load().decrypt(packet[:i], packet[len(label):i]); err == nil {
				t.Errorf("cut to %d bytes: %q", i, got)
			}
		}
	}
}

// TestNewNodeLearnsKeys joins a node without keys to two nodes that encrypt their packets.
func TestNewNodeLearnsKeys(t *testing.T) {
	ring := keyring.Ring{keyWithAge(time.Hour, 1)}
	all := KeyPolicy{Encrypt: true, SendKeysToPeers: true, AllNodesShareKeys: true}
	a := startLoopbackNode(t, 1, "one")
	a.UseKeys(ring, all)
	b := startLoopbackNode(t, 2, "one", a.Addr())
	b.UseKeys(ring, all)
	c := startLoopbackNode(t, 3, "one", a.Addr())
	c.UseKeys(nil, all)
	eventuallyRealTime(t, "the nodes did not meet", func() bool { return len(a.Nodes()) == 2 && len(b.Nodes()) == 2 && len(c.Nodes()) == 2 })
	eventuallyRealTime(t, "the new node did not receive the keys",
		func() bool { return c.transport.keys.current.Load().encryptionKey != nil })

	conn, err := net.Dial("udp", a.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	refused := a.Stats().InvalidTraffic
	eventuallyRealTime(t, "plaintext was accepted", func() bool {
		if _, err := conn.Write(append([]byte{244, byte(len(clusterLabel("one")))}, clusterLabel("one")...)); err != nil {
			t.Fatal(err)
		}
		return a.Stats().InvalidTraffic > refused
	})
}

func TestPeerKeysWaitForPolicy(t *testing.T) {
	peer, s := &keyManager{now: time.Now}, &keyManager{now: time.Now}
	peer.setKeys(keyring.Ring{keyWithAge(time.Hour, 1)}, KeyPolicy{SendKeysToPeers: true})
	s.addPeerKeys(peer.current.Load().encodedKeys)
	if s.current.Load() != nil {
		t.Error("packets pass before the encryption policy is known")
	}
	s.setKeys(nil, KeyPolicy{Encrypt: true})
	if s.current.Load().encryptionKey == nil {
		t.Error("the peer's key was forgotten")
	}
}
