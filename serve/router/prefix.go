package router

import (
	"hash/maphash"
	"slices"
)

const (
	blockBytes  = 128     // the shortest beginning that is remembered: some thirty tokens
	prefixesMax = 1 << 18 // in each of two generations: about 20 MiB in all
)

var seed = maphash.MakeSeed()

// prefixHashes are those of ever longer beginnings of a prompt, as JSON. The router has no tokenizer, and needs none: the same
// bytes give the same tokens. Each is a sixteenth longer than the one before, so a megabyte has about 120.
func prefixHashes(salt string, prompt []byte) (hashes []uint64) {
	var h maphash.Hash
	h.SetSeed(seed)
	_, _ = h.WriteString(salt + "\x00") // never fails
	for from, to := 0, blockBytes; to <= len(prompt); from, to = to, to+max(blockBytes, to/16) {
		_, _ = h.Write(prompt[from:to])
		hashes = append(hashes, h.Sum64())
	}
	return hashes
}

// prefixes has the number of the replica that got each beginning last. When the newer generation is full, the older one is
// forgotten. The zero value is empty.
type prefixes struct{ newer, older map[uint64]uint64 }

func (p *prefixes) add(hashes []uint64, replica uint64) {
	if p.newer == nil || len(p.newer)+len(hashes) > prefixesMax {
		p.newer, p.older = map[uint64]uint64{}, p.newer
	}
	for _, h := range hashes {
		p.newer[h] = replica
	}
}

// longest finds the replica with the longest beginning of a prompt.
func (p *prefixes) longest(hashes []uint64) (replica uint64, ok bool) {
	for _, h := range slices.Backward(hashes) {
		if replica, ok = p.newer[h]; !ok {
			replica, ok = p.older[h]
		}
		if ok {
			break
		}
	}
	return replica, ok
}
