package config

import (
	"fmt"
	"strings"
	"testing"
)

// adviceFor returns the error or the warnings for a variable such as DISK_RESERVE=10.
func adviceFor(variable string) string {
	c, err := Load(nil, []string{"STARLING_NAME=n", EnvPrefix + variable}, "")
	if err != nil {
		return "error: " + err.Error()
	}
	return strings.Join(c.Warnings(), "\n")
}

func TestTinySizesNameTheIntent(t *testing.T) {
	for variable, want := range map[string]string{
		"DISK_RESERVE=10":     "disk-reserve is only 10B: did you mean 10GiB?",
		"DISK_RESERVE=500":    "disk-reserve is only 500B: did you mean 500MiB?",
		"HINT_BYTES=4096":     "hint-bytes is only 4KiB: did you mean 4GiB?",
		"TRANSFER_RATE=100":   "transfer-rate is only 100B: did you mean 100MiB?",
		"MAX_VALUE_BYTES=400": "max-value-bytes is only 400B: did you mean 400KiB?",
		"CACHE_BYTES=512":     "error: cache-bytes: invalid value 512B: must be between 1MiB and 1024TiB; did you mean 512MiB?",

		"DISK_RESERVE=0": "", "DISK_RESERVE=10MiB": "", "TRANSFER_RATE=64KiB": "", "MAX_VALUE_BYTES=1024": "",
		"CACHE_BYTES=auto": "",
	} {
		if got := adviceFor(variable); got != want {
			t.Errorf("%s: got %q, want %q", variable, got, want)
		}
	}
}

func TestEverySizeWithoutAUnitIsNoticed(t *testing.T) {
	for _, s := range settings {
		variable := fmt.Sprintf("%s=8", strings.TrimPrefix(envName(s.key), EnvPrefix))
		if s.kind == kindBytes && !strings.Contains(adviceFor(variable), "did you mean 8") {
			t.Errorf("%s: got %q", variable, adviceFor(variable))
		}
	}
}
