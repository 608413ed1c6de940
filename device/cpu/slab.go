package cpu

// Generation reads every weight for each token, which takes a third less time from huge pages. Weights that are smaller than
// one, as those of small models and of experts are, therefore share slabs.
const (
	slabBytes   = 32 << 20
	slabPartMin = 128 << 10
	slabPartMax = 2 << 20
)

// slab is memory whose parts are handed out once each, so that they are zero.
type slab struct {
	mem   mapping
	taken int64
	parts int // that are not freed
}

// carve gives an allocation a part of the device's slab. The caller holds the lock on memory.
func (a *allocation) carve(bytes int64) error {
	d := a.dev
	if d.slab == nil || d.slab.parts == 0 || d.slab.taken+bytes > slabBytes {
		m, err := mapMemory(slabBytes)
		if err != nil {
			return err
		}
		d.slab = &slab{mem: m}
	}
	s := d.slab
	a.slab, a.mem = s, mapping{used: s.mem.used[s.taken : s.taken+bytes : s.taken+bytes]}
	s.taken += (bytes + 4095) &^ 4095
	s.parts++
	return nil
}

// free gives a part's memory back to the system, and the slab with its last part.
func (s *slab) free(part []byte) {
	if s.parts--; s.parts == 0 {
		s.mem.unmap()
	} else {
		discard(part)
	}
}
