package cmdflag

import (
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

// Values of --siblings, which controls how items with siblings are handled.
const (
	SiblingsModeError  = "error"
	SiblingsModeLatest = "latest"
	SiblingsModeAll    = "all"
)

// ValidateSiblingsMode returns a usage error unless mode is empty or a valid value of --siblings.
func ValidateSiblingsMode(mode string) error {
	if !slices.Contains([]string{"", SiblingsModeError, SiblingsModeLatest, SiblingsModeAll}, mode) {
		return cmdenv.Usagef("invalid --siblings %q: must be error, latest or all", mode)
	}
	return nil
}

// SelectVersions returns the versions of an item to output. mode is the value of --siblings.
// tooMany is set if the item has several values and mode is SiblingsModeError.
func SelectVersions(versions []client.Version, mode string) (selected []client.Version, tooMany bool) {
	switch {
	case render.CountValues(versions) < 2:
		return versions, false
	case mode == SiblingsModeLatest:
		return render.LatestLiveVersion(versions), false
	}
	return versions, mode == SiblingsModeError
}
