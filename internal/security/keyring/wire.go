package keyring

import (
	"fmt"

	"github.com/starling-db/starling/internal/peerpb"
)

// Proto returns the wire representation of the keys.
func (r Ring) Proto() (out []*peerpb.SharedKey) {
	for _, k := range r {
		out = append(out, &peerpb.SharedKey{MadeMs: k.CreatedMs, Secret: k.Secret[:]})
	}
	return out
}

// FromProto is the inverse of Ring.Proto.
func FromProto(keys []*peerpb.SharedKey) (Ring, error) {
	decoded := make([]Key, 0, len(keys))
	for _, k := range keys {
		if len(k.GetSecret()) != SecretSize {
			return nil, fmt.Errorf("invalid key length: got %d bytes, expected %d", len(k.GetSecret()), SecretSize)
		}
		decoded = append(decoded, Key{k.GetMadeMs(), [SecretSize]byte(k.GetSecret())})
	}
	return Ring{}.Union(decoded...), nil
}
