package config

import (
	"errors"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// aliasedSettings lists the settings that have an alias, each with two distinct values. The first value
// is not the default.
var aliasedSettings = []struct{ name, alias, first, second string }{
	{"full-backup-interval", "base-interval", "8h0m0s", "9h0m0s"},
	{"wipe-and-rejoin", "renew", "on", "off"},
}

// The sources of settings, in ascending order of precedence.
const (
	sourceFile = iota
	sourceEnv
	sourceFlags
	sourceCount
)

// sourcedSetting is one setting in one source.
type sourcedSetting struct {
	source     int
	key, value string
}

func loadSourcedSettings(t *testing.T, all ...sourcedSetting) (Config, error) {
	t.Helper()
	var args, environ []string
	var yaml strings.Builder
	for _, g := range all {
		switch g.source {
		case sourceFile:
			yaml.WriteString(g.key + ": " + g.value + "\n")
		case sourceEnv:
			environ = append(environ, envName(g.key)+"="+g.value)
		case sourceFlags:
			args = append(args, "--"+g.key+"="+g.value)
		}
	}
	return loadConfig(t, args, environ, yaml.String())
}

// TestAliasPrecedence checks that flags override the environment, which overrides the file, whether
// each uses a setting's standard name or its alias. It reads the result under the alias, because
// JSON output must keep that older name.
func TestAliasPrecedence(t *testing.T) {
	for _, r := range aliasedSettings {
		check := func(want string, all ...sourcedSetting) {
			t.Helper()
			c, err := loadSourcedSettings(t, all...)
			reported := WithoutSecrets(c)
			if _, listed := reported[r.name]; err != nil || listed || reported[r.alias] != want {
				t.Errorf("%v: got %q, want %q; standard name reported: %t; error: %v", all,
					reported[r.alias], want, listed, err)
			}
		}
		for high := range sourceCount {
			check(r.first, sourcedSetting{high, r.name, r.first}, sourcedSetting{high, r.alias, r.first})
			for _, winner := range []string{r.name, r.alias} {
				check(r.first, sourcedSetting{high, winner, r.first})
				for low := range high {
					for _, loser := range []string{r.name, r.alias} {
						check(r.first, sourcedSetting{high, winner, r.first}, sourcedSetting{low, loser, r.second})
						check(r.second, sourcedSetting{high, winner, r.second}, sourcedSetting{low, loser, r.first})
					}
				}
			}
		}
	}
}

func TestAliasConflict(t *testing.T) {
	for source, want := range []string{
		sourceFile: "starling.yaml:1: renew and wipe-and-rejoin are the same setting but have different values " +
			"(off and on): set only wipe-and-rejoin",
		sourceEnv: "STARLING_RENEW and STARLING_WIPE_AND_REJOIN are the same setting but have different " +
			"values (off and on): set only STARLING_WIPE_AND_REJOIN",
		sourceFlags: "--renew and --wipe-and-rejoin are the same setting but have different values (off and " +
			"on): set only --wipe-and-rejoin",
	} {
		_, err := loadSourcedSettings(t, sourcedSetting{source, "wipe-and-rejoin", "on"}, sourcedSetting{source, "renew", "off"})
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
		for value, conflict := range map[string]bool{"48h": false, "47h": true, "": false} {
			if value == "" && source == sourceFlags {
				continue // only a variable or a key can be empty, which leaves it unset
			}
			_, err := loadSourcedSettings(t, sourcedSetting{source, "full-backup-interval", "2d"}, sourcedSetting{source, "base-interval", value})
			if (err != nil) != conflict {
				t.Errorf("source %d, 2d and %q: got error %v, want conflict %t", source, value, err, conflict)
			}
		}
	}
}

func TestAliasHelp(t *testing.T) {
	flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
	AddFlags(flags)
	if len(aliasedSettings) != len(standardNameByOldKey) {
		t.Errorf("%d aliases are tested, want %d", len(aliasedSettings), len(standardNameByOldKey))
	}
	for _, r := range aliasedSettings {
		standard, alias := flags.Lookup(r.name), flags.Lookup(r.alias)
		if alias.Hidden || alias.Usage != "alias of --"+r.name || alias.DefValue != standard.DefValue ||
			alias.Value.Type() != standard.Value.Type() {
			t.Errorf("alias %+v does not match %+v", alias, standard)
		}
	}
}

func TestMisspelledAliasSuggestsStandardName(t *testing.T) {
	for _, key := range []string{"base-intervall", "full-backup-intervall"} {
		_, err := loadSourcedSettings(t, sourcedSetting{sourceFile, key, "1h"})
		var unknown *UnknownKeyError
		if !errors.As(err, &unknown) || unknown.Nearest != "full-backup-interval" {
			t.Errorf("%s: got %v, want a suggestion of full-backup-interval", key, err)
		}
	}
}
