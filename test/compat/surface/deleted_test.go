package surface

// These lists hold the names of the previous release that were deleted on purpose. The changelog must give an
// upgrade step for each. Empty the lists when you record the next release.

// renamedSettings maps the key of a setting in settings.txt to its name.
var renamedSettings = map[string]string{"base-interval": "full-backup-interval", "renew": "wipe-and-rejoin"}
