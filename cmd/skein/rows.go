package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/admit"
)

// rowsFlag adds --set to a command that reads data without a job file.
func rowsFlag(c *cobra.Command, settings *[]string) {
	c.Flags().StringArrayVar(settings, "set", nil, "how rows are read, as in a job file, such as data.columns.question=Frage; may be repeated")
}

// rowKeys are the keys of a job file that say how rows are read, or their sections.
var rowKeys = []string{"data.columns", "data.roles", "data.encoding", "data.sampleBy", "data.template"}

func ofRows(key string) bool {
	return slices.ContainsFunc(rowKeys, func(k string) bool { return key == k || strings.HasPrefix(key, k+".") })
}

// rowsOf makes of the values of rowsFlag the part of a data.Spec that says how rows are read.
func rowsOf(settings []string) (data.Spec, error) {
	if len(settings) == 0 {
		return data.Spec{}, nil
	}
	for _, s := range settings {
		if key, _, _ := strings.Cut(s, "="); !ofRows(strings.TrimSpace(key)) {
			return data.Spec{}, usageError{fmt.Errorf("--set %s: no job is run here; the keys that say how rows are read are %s", s, strings.Join(rowKeys, ", "))}
		}
	}
	job, err := (&jobFlags{settings: settings}).readOr(streams{}, []string{"model", "data"})
	if err != nil {
		return data.Spec{}, err
	}
	return rowsOfJob(job), nil
}

// rowsOfJob is that part of a job's data.Spec.
func rowsOfJob(job *jobspec.Job) data.Spec {
	all := admit.DataSpec(job, "")
	return data.Spec{Columns: all.Columns, Roles: all.Roles, Template: all.Template, Encoding: all.Encoding, SampleBy: all.SampleBy}
}
