package setupcmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/starling-db/starling/internal/encoding/spelling"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/node/config"
)

const dataKeySetting, previousDataKeySetting = "data-key", "previous-data-key"

// reservedSettings lists the settings that --set refuses, by the reason.
var reservedSettings = map[string][]string{
	"it follows from --nodes and --spares": {"name", "zone", "host", "join", "bootstrap-expect"},
	"setup relies on its value": {"cluster", "dir", "certs", "tls", "client-tls", "client-addr", "peer-addr", "gossip-addr",
		"http-addr", "api-addr"},
	"it differs between machines; edit each machine's " + settingsFile: {"client-advertise", "peer-advertise",
		"gossip-advertise", "http-advertise"},
	"it follows from --archive, --credentials, --credentials-source and --archive-ca": {"archive", "archive-key",
		"archive-credentials", "archive-credentials-source", "archive-ca"},
	"it follows from --rotate data-key": {previousDataKeySetting},
}

// withSettings returns the plan with the assignments of --set, each of the form KEY=VALUE.
func (p plan) withSettings(assignments []string) (plan, error) {
	given := map[string]string{}
	for _, text := range assignments {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return p, errors.New("--set must be KEY=VALUE, such as log-level=debug, or KEY= for the default")
		}
		if earlier, ok := given[key]; ok && earlier != value {
			return p, fmt.Errorf("--set has two values for %s", key)
		}
		given[key] = value
	}
	merged := map[string]string{}
	maps.Copy(merged, p.Settings)
	maps.Copy(merged, given)
	p.Settings = merged
	if _, err := p.config(); err != nil {
		return p, fmt.Errorf("--set: %w", err)
	}
	return p, nil
}

// config returns the settings that all nodes share, as the first node would load them.
func (p plan) config() (config.Config, error) {
	m := p.Machines[0]
	values := map[string]string{
		"cluster": p.Cluster, "name": m.Name, "host": m.Host, "certs": configDir + "/" + certsDir,
		"cache-bytes": "auto", "item-cache-bytes": "auto",
	}
	if p.Archive.isOn() {
		values["archive"], values["archive-key"] = p.Archive.Location, configDir+"/"+archiveKeyFile
		for _, access := range p.Archive.access() {
			values[access.setting] = access.value
		}
	}
	if p.Encrypt {
		values[dataKeySetting] = p.dataKeyPath()
	}
	if p.hasPreviousDataKey() {
		values[previousDataKeySetting] = p.dataKeyPath() + previousSuffix
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	config.AddFlags(flags)
	for _, key := range slices.Sorted(maps.Keys(p.Settings)) {
		if err := p.checkSetting(key, flags); err != nil {
			return config.Config{}, err
		}
		if p.Settings[key] != "" {
			values[key] = p.Settings[key]
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if err := flags.Set(key, values[key]); err != nil {
			return config.Config{}, err
		}
	}
	return config.Load(flags, nil, "")
}

func (p plan) checkSetting(key string, flags *pflag.FlagSet) error {
	for reason, keys := range reservedSettings {
		if slices.Contains(keys, key) {
			return fmt.Errorf("%s cannot be set, because %s", key, reason)
		}
	}
	switch value := p.Settings[key]; {
	case flags.Lookup(key) == nil:
		return unknownSettingError(key, flags)
	case humanize.Printable([]byte(value)) != value:
		return fmt.Errorf("the value of %s contains a character that is not printable", key)
	case key == dataKeySetting && !p.Encrypt:
		return errors.New("data-key requires --encrypt")
	}
	return nil
}

func unknownSettingError(key string, flags *pflag.FlagSet) error {
	err, minDistance := &config.UnknownKeyError{Key: key}, len(key)/3+1
	flags.VisitAll(func(f *pflag.Flag) {
		if distance := spelling.EditDistance(key, f.Name); distance < minDistance {
			err.Nearest, minDistance = f.Name, distance
		}
	})
	return err
}
