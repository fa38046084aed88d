package config

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/big"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/encoding/timespan"
)

// Bytes is a size. Its text form is a number with an optional unit: "512", "64KiB", "1.5GiB",
// "10MB".
type Bytes int64

// sizeUnits lists the size suffixes in lower case. The binary units must stay first, because
// Bytes.String looks them up by index.
var sizeUnits = []struct {
	suffix string
	size   int64
}{
	{"tib", 1 << 40}, {"gib", 1 << 30}, {"mib", 1 << 20}, {"kib", 1 << 10},
	{"tb", 1e12}, {"gb", 1e9}, {"mb", 1e6}, {"kb", 1e3},
	{"b", 1},
}

// maxInputLen is the maximum length of user input that is parsed as a size, searched for a
// misspelled setting name, or quoted in an error message.
const maxInputLen = 64

// ParseBytes parses a size. It rejects negative sizes, fractions of a byte and int64 overflow.
func ParseBytes(text string) (Bytes, error) {
	number := strings.ToLower(strings.TrimSpace(text))
	size := int64(1)
	for _, u := range sizeUnits {
		if rest, found := strings.CutSuffix(number, u.suffix); found {
			number, size = strings.TrimSpace(rest), u.size
			break
		}
	}
	if number == "" || len(number) > maxInputLen || strings.Trim(number, "0123456789.") != "" {
		return 0, fmt.Errorf("invalid size %q: use a number with a unit, such as 64MiB", truncate(text))
	}
	r, ok := new(big.Rat).SetString(number)
	if !ok {
		return 0, fmt.Errorf("invalid size %q: use a number with a unit, such as 64MiB", truncate(text))
	}
	r.Mul(r, new(big.Rat).SetInt64(size))
	if !r.IsInt() {
		return 0, fmt.Errorf("invalid size %q: must be a whole number of bytes", truncate(text))
	}
	if !r.Num().IsInt64() {
		return 0, fmt.Errorf("invalid size %q: must be at most %d bytes", truncate(text), int64(math.MaxInt64))
	}
	return Bytes(r.Num().Int64()), nil
}

// String formats the size in the largest binary unit that divides it. ParseBytes accepts the
// result.
func (b Bytes) String() string {
	names := []string{"TiB", "GiB", "MiB", "KiB"}
	for i, name := range names {
		if size := Bytes(sizeUnits[i].size); b >= size && b%size == 0 {
			return strconv.FormatInt(int64(b/size), 10) + name
		}
	}
	return strconv.FormatInt(int64(b), 10) + "B"
}

// Hedge configures when a read queries an extra replica: after a delay derived from the recent p95
// latency of the queried replicas (Auto), after a fixed delay (After), or never (the zero value).
type Hedge struct {
	Auto  bool
	After time.Duration
}

// ParseHedge reads "auto", "off" or a positive duration.
func ParseHedge(text string) (Hedge, error) {
	switch text {
	case "auto":
		return Hedge{Auto: true}, nil
	case "off":
		return Hedge{}, nil
	}
	d, err := timespan.Parse(text)
	if err != nil || d <= 0 {
		return Hedge{}, fmt.Errorf(
			"invalid value %q: must be auto, off or a positive duration such as 20ms", truncate(text))
	}
	return Hedge{After: d}, nil
}

// String returns the form that ParseHedge accepts.
func (h Hedge) String() string {
	switch {
	case h.Auto:
		return "auto"
	case h.After <= 0:
		return "off"
	}
	return h.After.String()
}

func parseCount(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if errors.Is(err, strconv.ErrRange) {
		return 0, fmt.Errorf("integer %q is out of range", truncate(text))
	}
	if err != nil {
		return 0, fmt.Errorf("invalid value %q: must be an integer", truncate(text))
	}
	return n, nil
}

func parseDuration(text string) (time.Duration, error) {
	d, err := timespan.Parse(text)
	if err != nil {
		return 0, fmt.Errorf("invalid duration %q: use a number with a unit, such as 500ms or 10s", truncate(text))
	}
	return d, nil
}

func parseNumber(text string) (float64, error) {
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(v) || math.IsInf(v, 0) {
		return 0, fmt.Errorf("invalid value %q: must be a number", truncate(text))
	}
	return v, nil
}

func formatNumber(v float64) string { return strconv.FormatFloat(v, 'g', -1, 64) }

func parseOnOff(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "on":
		return true, nil
	case "off":
		return false, nil
	}
	return false, fmt.Errorf("invalid value %q: must be on or off", truncate(text))
}

func formatOnOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

func parseLevel(text string) (slog.Level, error) {
	switch strings.ToLower(text) {
	case "debug":
		return slog.LevelDebug, nil
	case "info":
		return slog.LevelInfo, nil
	case "warn":
		return slog.LevelWarn, nil
	case "error":
		return slog.LevelError, nil
	}
	return 0, fmt.Errorf("invalid value %q: must be debug, info, warn or error", truncate(text))
}

func formatLevel(l slog.Level) string { return strings.ToLower(l.String()) }

func parseText(text string) (string, error) { return text, nil }

// dataKeySetting is the only setting for which an empty or null value is an error in every source. Such a
// value usually comes from an unset variable, and the default would store the data in plaintext.
const dataKeySetting = "data-key"

func parseDataKey(text string) (string, error) {
	return text, require(text != "", "must not be empty: name the key's file, or remove the setting to store plaintext")
}

func splitList(text string) []string {
	var list []string
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			list = append(list, part)
		}
	}
	return list
}

// defaultGossipPort is the port used for a join address that does not specify one.
const defaultGossipPort = "7402"

// parseJoinAddrs parses a list of gossip addresses, adding the default port where it is missing.
func parseJoinAddrs(text string) ([]string, error) {
	list := splitList(text)
	for i, addr := range list {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			list[i] = net.JoinHostPort(strings.Trim(addr, "[]"), defaultGossipPort)
		}
		if err := checkDialAddress(list[i]); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// addJoinAddrs applies one --join flag.
func (c *Config) addJoinAddrs(text string) error {
	added, err := parseJoinAddrs(text)
	if err != nil {
		return err
	}
	if len(added) == 0 {
		c.Join = nil
	}
	earlier := c.Join
	for _, addr := range added {
		if !slices.Contains(earlier, addr) {
			c.Join = append(c.Join, addr)
		}
	}
	return nil
}

func formatList(list []string) string { return strings.Join(list, ",") }

// truncate truncates user input for use in an error message.
func truncate(text string) string {
	if len(text) > maxInputLen {
		return text[:maxInputLen] + "…"
	}
	return text
}
