package node

// Version is the number of this release. The build scripts read it from this file, and a build can
// override it at link time.
var Version = "0.9.0"
