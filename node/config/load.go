package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/starling-db/starling/internal/encoding/spelling"
)

// EnvPrefix is the prefix of the environment variables of all settings.
const EnvPrefix = "STARLING_"

// EnvFile is the variable that names the configuration file if Load is not given a path.
const EnvFile = EnvPrefix + "CONFIG"

// refusedEnv lacks EnvPrefix, but must be reported as an unknown setting too. A node that ignored it would
// advertise an address that its clients cannot reach.
const refusedEnv = "DEFAULT_API_ADVERTISE"

// nonSettingEnvVars lists the variables that have EnvPrefix but are not node settings.
var nonSettingEnvVars = []string{EnvFile, EnvPrefix + "ADDR", EnvPrefix + "DATACENTER", EnvPrefix + "CERT_DIR",
	EnvPrefix + "TOKEN_FILE"}

// kubeServiceEnvPattern matches the variables that Kubernetes injects into pods for a Service named
// starling or starling-*. They must not be reported as misspelled settings.
var kubeServiceEnvPattern = regexp.MustCompile(
	`^STARLING(_[A-Z0-9_]+)?_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT_\d+_(TCP|UDP)(_(PROTO|PORT|ADDR))?)=` +
		`|^STARLING(_[A-Z0-9_]+)?_PORT=(tcp|udp)://`)

// settingSource holds the settings from one source: the file, the environment or the flags.
type settingSource struct {
	values map[string]sourceValue // keyed by setting name, such as "client-addr"
	// formatKey spells a key as the user writes it in this source, for error messages.
	formatKey func(key string) string
}

// sourceValue is the value of one key in a source.
type sourceValue struct {
	text     string     // the value of a flag or variable
	node     *yaml.Node // the value in the file
	position string     // the file and line, as a prefix for errors; empty for other sources
}

// Load reads and validates the settings. In descending order of precedence, the sources are the
// flags defined by AddFlags (flags may be nil), environ (in the form of os.Environ), the YAML file
// at path (or at STARLING_CONFIG, if path is empty) and Default. An empty variable counts as unset,
// except that an empty data-key is an error.
//
// The error lists every invalid setting and its source.
func Load(flags *pflag.FlagSet, environ []string, path string) (Config, error) {
	c := Default()
	if path == "" {
		path = lookupEnv(environ, EnvFile)
	}
	layers := []settingSource{}
	if path != "" {
		l, err := fileSource(path)
		if err != nil {
			return Config{}, err
		}
		layers = append(layers, l)
	}
	layers = append(layers, envSource(environ), flagSource(flags))

	var errs []error
	positions := make(map[string]string)
	for _, l := range layers {
		errs = append(errs, l.apply(&c, positions)...)
	}
	if lookupEnv(environ, refusedEnv) != "" {
		errs = append(errs, &UnknownKeyError{Key: refusedEnv, Nearest: envName("api-advertise")})
	}
	c.applyHost(positions)
	if c.Name == "" {
		if host, err := os.Hostname(); err == nil {
			c.Name = host
		}
	}
	if len(errs) == 0 {
		return c, withPositions(c.Validate(), positions)
	}
	return Config{}, errors.Join(errs...)
}

// withPositions adds the file and line to the errors of Validate, each of which starts with the
// name of a setting.
func withPositions(err error, positions map[string]string) error {
	if err == nil {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		name, _, _ := strings.Cut(err.Error(), " ")
		return fmt.Errorf("%s%w", positions[strings.TrimSuffix(name, ":")], err)
	}
	var errs []error
	for _, e := range joined.Unwrap() {
		errs = append(errs, withPositions(e, positions))
	}
	return errors.Join(errs...)
}

// apply copies the source's values into c and returns an error for each invalid key. It records
// the position of each value under the name of its setting.
func (l settingSource) apply(c *Config, positions map[string]string) []error {
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(l.values)) {
		s, known := settingsByKey[key]
		if !known {
			errs = append(errs, l.unknownKeyError(key))
			continue
		}
		v := l.values[key]
		text := v.text
		var err error
		switch {
		case v.node == nil:
		case !isNull(v.node):
			text, err = s.yamlValueToText(v.node)
		case key != dataKeySetting:
			continue
		}
		if err == nil {
			err = s.bind(c).set(text)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s%s: %w", v.position, l.formatKey(key), err))
			continue
		}
		positions[key] = v.position
	}
	return errs
}

func (l settingSource) unknownKeyError(key string) error {
	e := &UnknownKeyError{Source: l.values[key].position, Key: l.formatKey(key)}
	innermost := key[strings.LastIndex(key, ".")+1:] // of nested keys, such as server.zone
	if best := cmp.Or(closestSetting(key), closestSetting(innermost)); best != "" {
		e.Nearest = l.formatKey(best)
	}
	return e
}

// UnknownKeyError reports a key that does not match any setting.
type UnknownKeyError struct {
	// Source is the file name and line followed by a colon, or "" for the environment.
	Source string
	// Key is the key as written. Nearest is the most similar known key, or "".
	Key, Nearest string
}

func (e *UnknownKeyError) Error() string {
	key := truncate(e.Key)
	if quoted := strconv.Quote(key); key == "" || quoted != `"`+key+`"` {
		key = quoted // show invisible characters
	}
	msg := fmt.Sprintf("%sunknown setting %s", e.Source, key)
	if e.Nearest != "" {
		msg += ": did you mean " + e.Nearest + "?"
	}
	return msg
}

func envSource(environ []string) settingSource {
	l := settingSource{values: make(map[string]sourceValue), formatKey: envName}
	for _, pair := range environ {
		name, v, _ := strings.Cut(pair, "=")
		if strings.HasPrefix(name, EnvPrefix) && name != EnvPrefix && (v != "" || name == envName(dataKeySetting)) &&
			!slices.Contains(nonSettingEnvVars, name) && !kubeServiceEnvPattern.MatchString(pair) {
			l.values[envKey(name)] = sourceValue{text: v}
		}
	}
	return l
}

// flagSource collects the flags that were set. They have been parsed, so their text forms are valid.
func flagSource(flags *pflag.FlagSet) settingSource {
	l := settingSource{values: make(map[string]sourceValue), formatKey: func(key string) string { return "--" + key }}
	if flags == nil {
		return l
	}
	flags.Visit(func(f *pflag.Flag) {
		if _, isSetting := settingsByKey[f.Name]; isSetting { // skip the command's other flags
			l.values[f.Name] = sourceValue{text: f.Value.String()}
		}
	})
	return l
}

// envKey and envName map STARLING_CLIENT_ADDR to client-addr and back. A variable that is not all
// upper case keeps its spelling, so that it is reported as unknown exactly as written.
func envKey(name string) string {
	rest := strings.TrimPrefix(name, EnvPrefix)
	if rest != strings.ToUpper(rest) || strings.Contains(rest, "-") {
		return name
	}
	return strings.ReplaceAll(strings.ToLower(rest), "_", "-")
}

func envName(key string) string {
	if strings.HasPrefix(key, EnvPrefix) {
		return key
	}
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

func lookupEnv(environ []string, name string) string {
	for _, pair := range slices.Backward(environ) { // the last assignment wins, as in a shell
		if v, ok := strings.CutPrefix(pair, name+"="); ok {
			return v
		}
	}
	return ""
}

// closestSetting returns the name of the setting most similar to key, or "" if more than a
// third of the letters would have to change.
func closestSetting(key string) string {
	key = strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(key, EnvPrefix), "_", "-"))
	if len(key) > maxInputLen {
		return ""
	}
	best, minDistance := "", len(key)/3+1
	for _, s := range settings {
		jsonKey := cmp.Or(jsonKeys[s.key], s.key)
		if d := min(spelling.EditDistance(key, s.key), spelling.EditDistance(key, jsonKey)); d < minDistance {
			best, minDistance = s.key, d
		}
	}
	return best
}
