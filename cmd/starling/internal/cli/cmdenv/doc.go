// Package cmdenv provides the environment in which a command runs. An [Env] holds the streams and
// global flags of one invocation. It opens authenticated connections, writes results and progress,
// and converts errors to exit codes.
//
// Commands write data to Env.Stdout and messages to stderr, through [Env.Notef]. They return errors
// instead of exiting, so that tests and the guided demo (starling tour) can run them in process.
package cmdenv
