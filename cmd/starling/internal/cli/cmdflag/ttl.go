package cmdflag

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/encoding/timespan"
)

// TTL is the value of --ttl and similar flags: a positive duration, or the word "none".
type TTL struct {
	Duration time.Duration
	None     bool
}

// NoTTL is the flag value that disables expiration.
const NoTTL = "none"

// IsSet reports whether the flag was given.
func (l *TTL) IsSet() bool { return l.None || l.Duration != 0 }

// String returns the flag's value, or "" if the flag was not given.
func (l *TTL) String() string {
	switch {
	case l.None:
		return NoTTL
	case l.Duration != 0:
		return l.Duration.String()
	}
	return ""
}

// Type returns the name of the flag's value type, for help output.
func (l *TTL) Type() string { return "duration" }

// Set implements pflag.Value. It does not check for a maximum duration; the server does that.
func (l *TTL) Set(s string) error {
	if s == NoTTL {
		*l = TTL{None: true}
		return nil
	}
	d, err := timespan.Parse(s)
	if err != nil || d <= 0 {
		return fmt.Errorf("must be a positive duration, such as 90s or 24h, or %s", NoTTL)
	}
	*l = TTL{Duration: d}
	return nil
}
