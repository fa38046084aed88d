package cmdflag

import (
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/cli/render"
)

// Values of --siblings, which controls how items with siblings are handled.
const (
	SiblingsError  = "error"
	SiblingsLatest = "latest"
	SiblingsAll    = "all"
)

// CheckSiblings returns a usage error unless mode is empty or a valid value of --siblings.
func CheckSiblings(mode string) error {
	if !slices.Contains([]string{"", SiblingsError, SiblingsLatest, SiblingsAll}, mode) {
		return cmdenv.Usagef("invalid --siblings %q: must be error, latest or all", mode)
	}
	return nil
}

// SelectVersions returns the versions of an item to output. mode is the value of --siblings.
// tooMany is set if the item has several values and mode is SiblingsError.
func SelectVersions(versions []client.Version, mode string) (selected []client.Version, tooMany bool) {
	switch {
	case render.CountValues(versions) < 2:
		return versions, false
	case mode == SiblingsLatest:
		return render.LatestLiveVersion(versions), false
	}
	return versions, mode == SiblingsError
}
