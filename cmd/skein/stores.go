package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/vfs"
)

// defaultStore is where jobs whose files name no store have theirs.
const defaultStore = "checkpoints"

// ambiguousError says that a word can mean several stores, and how to name each.
type ambiguousError struct{ error }

// named tells whether a cluster is named that could have a job.
func (f *clusterFlags) named() bool {
	return f.kube.on || len(addresses(f.coordinators, os.Getenv(coordinatorVariable))) > 0
}

// findStore is the folder of checkpoints that a word means: a path; the name of a job of skein train in this
// folder; or a job of the cluster, if one is named. A folder without checkpoints, such as the job's export, is none.
func findStore(ctx context.Context, std streams, cluster clusterFlags, word string) (string, error) {
	file := noStore(word) // a job may have the name of a file
	if strings.ContainsAny(word, `/\`) || word == "." || word == ".." {
		if file != nil {
			return "", file
		}
		return storeIn(word)
	}
	var here []string
	for _, dir := range []string{word, filepath.Join(defaultStore, word)} {
		if (dir != word || file == nil) && len(storesBelow(dir, storeDepth)) > 0 {
			here = append(here, dir)
		}
	}
	var job string // of the cluster
	if cluster.named() {
		err := cluster.with(ctx, std, func(ctx context.Context, c *client.Client) error {
			found, err := c.Find(ctx, word)
			job = found.GetId()
			return err
		})
		_, absent := errors.AsType[*client.NotFoundError](err)
		_, silent := errors.AsType[*client.UnreachableError](err)
		if err != nil && (len(here) == 0 || !absent && !silent) {
			if absent && file != nil {
				return "", file
			}
			return "", err
		}
	}
	switch {
	case job != "" && (len(here) == 0 || job == word):
		return storeOf(ctx, std, cluster, job)
	case len(here) == 0:
		if dirs := sweepsNamed(word); len(dirs) > 0 {
			return storeIn(dirs[0])
		}
		if of := partsOfJob(word); len(of) > 0 {
			return "", ambiguousError{fmt.Errorf("%s has no checkpoints of its own: name one of %s", word, strings.Join(of, ", "))}
		}
		return word, file // the reader of the path names the fault
	case len(here) == 1 && job == "":
		dir, err := storeIn(here[0])
		if text := namesakes(here[0], word); err == nil && text != "" {
			fmt.Fprintln(std.err, text)
		}
		return dir, err
	}
	var readings []string
	for _, dir := range here {
		readings = append(readings, fmt.Sprintf("./%s for the checkpoints in that folder", dir))
	}
	if job != "" {
		readings = append(readings, fmt.Sprintf("%s for the job of the cluster", job))
	}
	return "", ambiguousError{fmt.Errorf("%q may mean several: write %s", word, strings.Join(readings, ", or "))}
}

// partsOfJob lists the jobs of this folder whose names begin with that of another, as those of several adapters do.
func partsOfJob(name string) (parts []string) {
	names, err := vfs.OS.ReadDir(defaultStore)
	if err != nil {
		return nil
	}
	for _, other := range names {
		if strings.HasPrefix(other, name+"-") && len(storesBelow(filepath.Join(defaultStore, other), storeDepth)) > 0 {
			parts = append(parts, other)
		}
	}
	return parts
}

// namesakes says which run a job's name means where several experiments have it, "" where there is one.
func namesakes(dir, name string) string {
	all, _, err := checkpoint.StoresOf(vfs.OS, defaultStore, name)
	if err != nil || len(all) < 2 || all[0] != dir {
		return ""
	}
	var others []string
	for _, other := range all[1:] {
		for _, store := range storesBelow(other, storeDepth) {
			l, err := checkpoint.ReadLineage(vfs.OS, filepath.Join(store, checkpoint.LineageName))
			if err == nil && (l.Job == name || store != other) { // a cluster's job has an id
				others = append(others, filepath.Base(other))
				break
			}
		}
	}
	if len(others) == 0 {
		return ""
	}
	return fmt.Sprintf("%s is the run in %s; other experiments of that name: %s", name, fromHere(dir), strings.Join(others, ", "))
}

// storeDepth is how far below a folder the stores of its jobs are: skein train --workers has one in its own.
const storeDepth = 2

// storeIn is a folder that holds checkpoints, or the one below it that does. Of a sweep it is the winner's.
func storeIn(dir string) (string, error) {
	if winner := winnerStore(dir); winner != "" {
		return winner, nil
	}
	switch found := storesBelow(dir, storeDepth); len(found) {
	case 0:
		return dir, nil // the reader of the path names the fault
	case 1:
		return found[0], nil
	default:
		return "", ambiguousError{fmt.Errorf("%s has the checkpoints of several jobs: name one of %s", dir, strings.Join(found, ", "))}
	}
}

// storesBelow lists the folders with checkpoints, of which dir itself comes before all below it.
func storesBelow(dir string, depth int) []string {
	if steps, _, err := checkpoint.Published(vfs.OS, dir); err != nil || len(steps) > 0 {
		return []string{dir}
	}
	names, err := vfs.OS.ReadDir(dir)
	if err != nil || depth == 0 {
		return nil
	}
	var found []string
	for _, name := range names {
		below := vfs.Address(filepath.Join(dir, name))
		if info, err := vfs.OS.Stat(below); err == nil && info.IsDir() {
			found = append(found, storesBelow(below, depth-1)...)
		}
	}
	return found
}
