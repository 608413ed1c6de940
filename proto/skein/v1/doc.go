// Package skeinv1 has the messages and services with which clients, workers and coordinators talk to each other.
// They are generated from the .proto files beside it. Protocol is the version that both ends must have; refusal.go
// describes how a call is refused.
package skeinv1

//go:generate go run -C ../../../tools/proto . ../../proto skein/v1/job.proto skein/v1/jobs.proto skein/v1/workers.proto skein/v1/cluster.proto skein/v1/refusal.proto skein/v1/sweeps.proto skein/v1/models.proto skein/v1/services.proto
