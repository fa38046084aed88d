package timespan

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// CheckLocalZone returns an error if local, which is normally time.Local, is not the zone that the
// environment variable TZ names. Go silently uses UTC if it cannot load that zone, as with the POSIX form
// JST-9, so a local time would denote another instant than it does for other programs.
func CheckLocalZone(local *time.Location) error {
	switch tz := os.Getenv("TZ"); strings.TrimPrefix(tz, ":") {
	case "", "UTC", "UTC0":
	default:
		if local.String() == "UTC" { // a zone that was loaded has the name in TZ, or "Local"
			return fmt.Errorf("the time zone %.80q in TZ cannot be loaded; set TZ to a name such as Asia/Tokyo", tz)
		}
	}
	return nil
}
