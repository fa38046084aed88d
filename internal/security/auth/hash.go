package auth

import (
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strings"

	"golang.org/x/crypto/argon2"

	"github.com/starling-db/starling/internal/security/secret"
)

// defaultHashParams holds the Argon2id parameters for new hashes. Each hash records its own
// parameters, so changing these values does not break stored hashes. The values favor more passes
// over more memory. Hashing takes just as long that way but triggers fewer garbage collections,
// which would delay client reads.
var defaultHashParams = argon2Params{memoryKiB: 7 << 10, passes: 5, threads: 1}

// maxHashParams holds the highest Argon2id parameters that a stored hash may have. It exceeds
// defaultHashParams because a later release may create hashes with a higher cost.
var maxHashParams = argon2Params{memoryKiB: 256 << 10, passes: 16, threads: 16}

const (
	saltBytes   = 16
	digestBytes = 32
	// maxHashLen limits the length of an encoded hash.
	maxHashLen = 512
)

// argon2Params holds Argon2id parameters.
type argon2Params struct {
	memoryKiB, passes uint32
	threads           uint8
}

func (c argon2Params) within(limit argon2Params) bool {
	return c.memoryKiB > 0 && c.passes > 0 && c.threads > 0 && c.memoryKiB <= limit.memoryKiB &&
		c.passes <= limit.passes && c.threads <= limit.threads
}

// passwordHash is an Argon2id password hash with its parameters and salt.
type passwordHash struct {
	argon2Params
	salt, digest []byte
}

// newHash hashes password with a random salt. It is deliberately slow.
func newHash(password secret.Text, random io.Reader) (passwordHash, error) {
	h := passwordHash{argon2Params: defaultHashParams, salt: make([]byte, saltBytes)}
	if _, err := io.ReadFull(random, h.salt); err != nil {
		return passwordHash{}, err
	}
	h.digest = h.derive(password, digestBytes)
	return h, nil
}

func (h passwordHash) derive(password secret.Text, size int) []byte {
	return argon2.IDKey([]byte(password.Reveal()), h.salt, h.passes, h.memoryKiB, h.threads, uint32(size))
}

// matches reports whether h is the hash of password. A mismatch takes as long as a match.
func (h passwordHash) matches(password secret.Text) bool {
	return subtle.ConstantTimeCompare(h.derive(password, len(h.digest)), h.digest) == 1
}

// encode returns h in the standard PHC string format.
func (h passwordHash) encode() string {
	b := base64.RawStdEncoding
	return fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=%d$%s$%s", argon2.Version, h.memoryKiB, h.passes, h.threads,
		b.EncodeToString(h.salt), b.EncodeToString(h.digest))
}

var errInvalidHash = errors.New("the password hash is corrupt or was written by a newer Starling release")

// parseHash is the inverse of passwordHash.encode.
func parseHash(text string) (h passwordHash, err error) {
	fields := strings.Split(text, "$")
	if len(text) > maxHashLen || len(fields) != 6 {
		return passwordHash{}, errInvalidHash
	}
	if _, err := fmt.Sscanf(fields[3], "m=%d,t=%d,p=%d", &h.memoryKiB, &h.passes, &h.threads); err != nil {
		return passwordHash{}, errInvalidHash
	}
	var saltErr, sumErr error
	h.salt, saltErr = base64.RawStdEncoding.DecodeString(fields[4])
	h.digest, sumErr = base64.RawStdEncoding.DecodeString(fields[5])
	if errors.Join(saltErr, sumErr) != nil || len(h.digest) < 16 || !h.within(maxHashParams) || h.encode() != text {
		return passwordHash{}, errInvalidHash
	}
	return h, nil
}

// dummyHash is used as the hash of a user who has no password. Login then takes the usual time,
// so its timing does not reveal which users have passwords.
var dummyHash = passwordHash{defaultHashParams, make([]byte, saltBytes), make([]byte, digestBytes)}
