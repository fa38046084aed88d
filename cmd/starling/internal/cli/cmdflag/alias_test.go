package cmdflag

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
)

func TestFlagAlias(t *testing.T) {
	for _, test := range []struct {
		args    string
		want    time.Duration
		wantErr string
	}{
		{args: "", want: time.Minute},
		{args: "--new 5s", want: 5 * time.Second},
		{args: "--old 1d", want: 24 * time.Hour},
		{args: "--old 1s --old 2s", want: 2 * time.Second},
		{args: "--new 120s --old 2m", want: 2 * time.Minute},
		{args: "--new 1m --old 2s", wantErr: "conflicts with --new 1m0s"},
		{args: "--old 2s --new 1m", wantErr: "--old 2s conflicts with --new 1m0s"},
		{args: "--old soon", wantErr: `"soon"`},
	} {
		cmd := &cobra.Command{}
		got := cmd.Flags().Duration("new", time.Minute, "")
		AddAlias(cmd, "new", "old")
		AllowDaysInDurations(cmd)
		err := errors.Join(cmd.ParseFlags(strings.Fields(test.args)), CheckAliases(cmd))
		if test.wantErr != "" {
			if err == nil || !strings.Contains(err.Error(), test.wantErr) {
				t.Errorf("%q: error %v, want %q", test.args, err, test.wantErr)
			}
		} else if err != nil || *got != test.want || Changed(cmd, "new") != (test.args != "") {
			t.Errorf("%q: %v, changed %v, error %v; want %v", test.args, *got, Changed(cmd, "new"), err, test.want)
		}
	}
}
