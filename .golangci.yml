# golangci-lint v2. Nothing is on by default: each linter is here for a reason.
version: "2"

run:
  timeout: 10m
  build-tags: [invariants, tinygo, grpcnotrace] # as the Makefile builds

linters:
  default: none
  enable:
    - copyloopvar      # a loop variable captured needlessly hides intent
    - depguard         # some libraries stay in one place; reasons below
    - errcheck         # an error ignored is a disk full unseen
    - errorlint        # errors are wrapped, so == and type switches miss them
    - forbidigo        # printing belongs to the command line
    - govet            # the compiler's second opinion
    - ineffassign      # an assignment nobody reads is a mistake or noise
    - misspell         # the docs are part of the product
    - modernize        # one way to say a thing, the newest
    - nilnesserr       # returning a nil err that is not the one just checked
    - nolintlint       # an exception names its linter and its reason
    - revive           # doc comments are on: what is exported is explained
    - staticcheck      # the best set of checks there is
    - unconvert        # a conversion to the same type
    - unused           # dead code
    - usetesting       # t.TempDir and t.Context clean up by themselves
  settings:
    depguard:
      rules:
        everywhere:
          list-mode: lax
          files: ["$all"]
          deny:
            - pkg: github.com/apache/arrow/go/v17/parquet
              desc: it loses rows without an error
            - pkg: github.com/apache/arrow-go
              desc: two Arrow versions in one binary panic at start
            - pkg: gopkg.in/yaml
              desc: unmaintained; go.yaml.in/yaml/v3 in jobspec/
            - pkg: github.com/pkg/errors
              desc: the standard library wraps errors
            - pkg: io/ioutil
              desc: deprecated
            - pkg: log$
              desc: log/slog, or an error returned
    errcheck:
      check-type-assertions: false
      exclude-functions:
        - (io.Closer).Close
        - (*os.File).Close     # of files read; what is written is closed through internal/vfs, whose errors are checked
        - fmt.Fprint           # to a terminal or a buffer
        - fmt.Fprintf
        - fmt.Fprintln
        - (*bytes.Buffer).Write
        - (*strings.Builder).WriteString
        - (hash.Hash).Write    # documented never to fail
    forbidigo:
      forbid:
        - pattern: ^(fmt\.Print(|f|ln)|print|println)$
          msg: only the command line prints, and to the writer it was given
    govet:
      enable-all: true
      disable:
        - fieldalignment       # fields stand in the order in which they read
        - shadow               # err shadows err in every Go program
    revive:
      rules:
        - name: exported
          arguments: [disableStutteringCheck]
        - name: package-comments
        - name: blank-imports
        - name: context-as-argument
        - name: error-naming
        - name: error-return
        - name: indent-error-flow
        - name: receiver-naming
        - name: unreachable-code
        - name: redefines-builtin-id
        - name: range
    staticcheck:
      checks: ["all", "-ST1000", "-ST1003", "-ST1020", "-ST1021", "-ST1022", "-QF1001", "-QF1008", "-QF1011"]   # comments: revive has them; initialisms: the field writes Ld, Dx; the rest is a matter of taste
    nolintlint:
      require-explanation: true
      require-specific: true
  exclusions:
    generated: strict
    rules:
      - source: '^\s*defer .*\.Close\(\)$' # of what was read; what is written is closed before its error is returned
        linters: [errcheck]
      - path: _test\.go
        linters: [forbidigo]
      - path: _test\.go # a test that cannot close what it opened fails by its other means
        source: '\.(Close|SetLinger)\('
        linters: [errcheck]
      - text: should be of the form # "Attention: o = …" says more than "Attention is …"; that there is a comment is still checked
        linters: [revive]
      - path: device/cuda/ # kernels read these fields
        text: field (size|unused) is unused
        linters: [unused]
      - path: (^|/)(cmd|examples|gen|wire)/
        linters: [forbidigo]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
