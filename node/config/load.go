package config

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// EnvPrefix is the prefix of every environment variable that Load reads.
const EnvPrefix = "STARLING_"

// EnvFile is the variable that names the configuration file if Load is not given a path.
const EnvFile = EnvPrefix + "CONFIG"

// nonSettingEnvVars lists the variables that have EnvPrefix but are not node settings.
var nonSettingEnvVars = []string{EnvFile, EnvPrefix + "ADDR", EnvPrefix + "DATACENTER", EnvPrefix + "CERT_DIR",
	EnvPrefix + "TOKEN_FILE"}

// kubeServiceEnvPattern matches the variables that Kubernetes injects into pods for a Service named
// starling or starling-*. They must not be reported as misspelled settings.
var kubeServiceEnvPattern = regexp.MustCompile(
	`^STARLING(_[A-Z0-9_]+)?_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT_\d+_(TCP|UDP)(_(PROTO|PORT|ADDR))?)=` +
		`|^STARLING(_[A-Z0-9_]+)?_PORT=(tcp|udp)://`)

// maxFileBytes limits the size of the configuration file, in case the wrong file is given.
const maxFileBytes = 1 << 20

// settingSource holds the settings from one source: the file, the environment or the flags.
type settingSource struct {
	values map[string]any // keyed by setting name, such as "client-addr"
	// formatKey spells a key as the user writes it in this source, for error messages.
	formatKey func(key string) string
	// errPrefix is the prefix for errors from this source.
	errPrefix string
}

// Load reads and validates the settings. In descending order of precedence, the sources are the
// flags defined by AddFlags (flags may be nil), environ (in the form of os.Environ), the YAML file
// at path (or at STARLING_CONFIG, if path is empty) and Default. An empty variable counts as unset.
//
// The precedence is the same whether a source uses a setting's name or its alias. If one source
// uses both, their values must be equal. The error lists every invalid setting and its source.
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
	for _, l := range layers {
		errs = append(errs, l.apply(&c)...)
	}
	if c.Name == "" {
		if host, err := os.Hostname(); err == nil {
			c.Name = host
		}
	}
	if len(errs) == 0 {
		return c, c.Validate()
	}
	return Config{}, errors.Join(errs...)
}

// apply copies the source's values into c and returns an error for each invalid key.
func (l settingSource) apply(c *Config) []error {
	var errs []error
	setBy := make(map[string]string) // for each setting, the name or alias that this source used
	for _, key := range slices.Sorted(maps.Keys(l.values)) {
		s, known := settingsByKey[key]
		if !known {
			errs = append(errs, l.unknownKeyError(key))
			continue
		}
		v := l.values[key]
		if v == nil {
			continue // a YAML key without a value
		}
		target := s.bind(c)
		previous := target.get()
		text, err := s.yamlValueToText(v)
		if err == nil {
			err = target.set(text)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s%s: %w", l.errPrefix, l.formatKey(key), err))
			continue
		}
		if other, dup := setBy[s.key]; dup && target.get() != previous {
			errs = append(errs,
				fmt.Errorf("%s%s and %s are the same setting but have different values (%s and %s): set only %s",
					l.errPrefix, l.formatKey(other), l.formatKey(key), previous, target.get(),
					l.formatKey(StandardName(s.key))))
		}
		setBy[s.key] = key
	}
	return errs
}

func (l settingSource) unknownKeyError(key string) error {
	e := &UnknownKeyError{Source: l.errPrefix, Key: l.formatKey(key)}
	if best := closestSetting(key); best != "" {
		e.Nearest = l.formatKey(best)
	}
	return e
}

// UnknownKeyError reports a key that does not match any setting.
type UnknownKeyError struct {
	// Source is the file name followed by a colon, or "" for the environment.
	Source string
	// Key is the key as written. Nearest is the most similar known key, or "".
	Key, Nearest string
}

func (e *UnknownKeyError) Error() string {
	msg := fmt.Sprintf("%sunknown setting %s", e.Source, truncate(e.Key))
	if e.Nearest != "" {
		msg += ": did you mean " + e.Nearest + "?"
	}
	return msg
}

func fileSource(path string) (settingSource, error) {
	info, err := os.Stat(path)
	if err != nil {
		return settingSource{}, fmt.Errorf("failed to read configuration file: %w", err)
	}
	if info.Size() > maxFileBytes {
		return settingSource{}, fmt.Errorf("configuration file %s is too large: %d bytes (maximum %d)", path,
			info.Size(), maxFileBytes)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return settingSource{}, fmt.Errorf("failed to read configuration file: %w", err)
	}
	var tree map[string]any
	if err := yaml.Unmarshal(raw, &tree); err != nil {
		return settingSource{}, fmt.Errorf("invalid configuration file %s: %w", path, err)
	}
	l := settingSource{values: make(map[string]any), errPrefix: path + ": ",
		formatKey: func(key string) string { return key }}
	l.flatten("", tree)
	return l, nil
}

// flatten adds the values of a YAML tree to l. Settings are flat, so nested keys are joined with
// dots and later reported as unknown.
func (l settingSource) flatten(prefix string, tree map[string]any) {
	for key, v := range tree {
		if subtree, nested := v.(map[string]any); nested && len(subtree) > 0 {
			l.flatten(prefix+key+".", subtree)
		} else {
			l.values[prefix+key] = v
		}
	}
}

func envSource(environ []string) settingSource {
	l := settingSource{values: make(map[string]any), formatKey: envName}
	for _, pair := range environ {
		name, v, _ := strings.Cut(pair, "=")
		if strings.HasPrefix(name, EnvPrefix) && name != EnvPrefix && v != "" &&
			!slices.Contains(nonSettingEnvVars, name) && !kubeServiceEnvPattern.MatchString(pair) {
			l.values[envKey(name)] = v
		}
	}
	return l
}

// flagSource collects the flags that were set. They have been parsed, so their text forms are valid.
func flagSource(flags *pflag.FlagSet) settingSource {
	l := settingSource{values: make(map[string]any), formatKey: func(key string) string { return "--" + key }}
	if flags == nil {
		return l
	}
	flags.Visit(func(f *pflag.Flag) {
		if _, isSetting := settingsByKey[f.Name]; isSetting { // skip the command's other flags
			l.values[f.Name] = f.Value.String()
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

// closestSetting returns the standard name of the setting most similar to key, or "" if more than a
// third of the letters would have to change.
func closestSetting(key string) string {
	key = strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(key, EnvPrefix), "_", "-"))
	if len(key) > maxInputLen {
		return ""
	}
	best, minDistance := "", len(key)/3+1
	for _, s := range settings {
		name := StandardName(s.key)
		if d := min(editDistance(key, name), editDistance(key, s.key)); d < minDistance {
			best, minDistance = name, d
		}
	}
	return best
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}
