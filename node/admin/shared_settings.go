package admin

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/node/config"
)

// sharedSettings reports the settings that must be equal on all nodes, besides those that have their own field in
// pb.NodeSecurity. If one differs, the result of a request, or the safety of a backup, depends on the node that
// happens to handle it. Sizes of caches, rates and intervals may differ.
type sharedSettings struct {
	cfg config.Config
	// archiveKey is the fingerprint of the key that the node first read, which a later edit of the file does not replace.
	archiveKey atomic.Pointer[string]
}

func newSharedSettings(cfg config.Config) *sharedSettings {
	s := &sharedSettings{cfg: cfg}
	s.archiveKeyFingerprint()
	return s
}

// values implements pb.NodeSecurity.SharedSettings.
func (s *sharedSettings) values() map[string]string {
	// The archive's location is not compared, because one archive can have several URLs or mount points.
	values := map[string]string{"archive-key": s.archiveKeyFingerprint()}
	for _, setting := range s.cfg.Text() {
		switch name, value := setting[0], setting[1]; name {
		case "max-value-bytes", "max-state-bytes", "max-siblings", "max-clock-offset", "encrypted-volumes":
			values[name] = value
		case "archive-lock":
			if s.cfg.Archive != "" {
				values[name] = value
			}
		case "api-cors-origins":
			if s.cfg.APIAddr != "" {
				values[name] = listFingerprint(value)
			}
		case "oidc-issuers":
			if value != "" { // the audience shows which nodes have none
				values[name] = listFingerprint(value)
			}
		}
	}
	return values
}

func (s *sharedSettings) archiveKeyFingerprint() string {
	if s.cfg.Archive == "" {
		return "no archive"
	}
	if s.archiveKey.Load() == nil { // like the archiver, this tries again until the file is there
		key, err := keyfile.Archive.Read(s.cfg.ArchiveKey)
		if err != nil {
			return "unreadable"
		}
		s.archiveKey.Store(new(keyfile.Fingerprint(key)))
	}
	return *s.archiveKey.Load()
}

// listFingerprint identifies a comma-separated list in any order. It keeps host names from users who may see the
// status, but not the settings.
func listFingerprint(list string) string {
	if list == "" {
		return "none"
	}
	sorted := slices.Compact(slices.Sorted(strings.SplitSeq(list, ",")))
	sum := sha256.Sum256([]byte(strings.Join(sorted, ",")))
	return fmt.Sprintf("list %x", sum[:4])
}
