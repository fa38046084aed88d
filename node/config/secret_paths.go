package config

import (
	"errors"

	"github.com/starling-db/starling/internal/base/keyfile"
)

// checkSecretPaths refuses a secret that was given in place of its path. Errors, logs and diagnostics quote paths.
func (c Config) checkSecretPaths() error {
	check := func(key, path string) error { return settingError(key, keyfile.CheckPath(path)) }
	return errors.Join(
		check("data-key", c.DataKey), check("previous-data-key", c.PreviousDataKey),
		check("certs", c.Certs), check("oidc-keys", c.OIDCKeys),
		check("archive-key", c.ArchiveKey), check("archive-credentials", c.ArchiveCredentials),
		check("archive-ca", c.ArchiveCA),
	)
}
