package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/registry"
	"github.com/skein-ml/skein/registry/card"
	"github.com/skein-ml/skein/registry/folder"
)

// cardBytesMax is the most that is read of a key, a card or a BOM.
const cardBytesMax = 16 << 20

func newModelsKey(std streams) *cobra.Command {
	return &cobra.Command{
		Use:     "key FILE",
		Short:   "Make a key that signs model cards",
		Long:    `Write a new Ed25519 key to FILE, which only you can read, and its public half to FILE.pub, for those who check cards.`,
		Example: `  skein models key signing.key`,
		Args:    args("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			private, public, err := card.NewKey()
			if err != nil {
				return err
			}
			if err := createFile(args[0], private, 0o600); err != nil {
				return err
			}
			if err := createFile(args[0]+".pub", public, 0o644); err != nil {
				return errors.Join(err, os.Remove(args[0]))
			}
			_, err = fmt.Fprintf(std.out, "%s signs; give %[1]s.pub to those who check\n", args[0])
			return err
		},
	}
}

// createFile writes a file that must not exist.
func createFile(path string, content []byte, mode os.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return fmt.Errorf("%w; choose another name", err)
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Sync(), f.Close())
}

func readCardKey(path string) ([]byte, error) {
	if path == "" {
		return nil, usageError{errors.New("with which key? give --key FILE; `skein models key` makes a pair")}
	}
	return vfs.ReadFile(vfs.OS, path, cardBytesMax)
}

func newModelsCard(std streams) *cobra.Command {
	var f modelFlags
	var keyFile string
	c := &cobra.Command{
		Use:   "card NAME@N FOLDER",
		Short: "Write a version's model card and ML-BOM, signed",
		Long: `Write README.md, a model card; bom.cdx.json, a CycloneDX 1.6 ML-BOM with the hashes of the
card and the model's files; and bom.cdx.json.sig, its Ed25519 signature. FOLDER must be new.`,
		Example: `  skein models card pronounce@1 ./card --key signing.key`,
		Args:    args("NAME@N", "FOLDER"),
		RunE: func(c *cobra.Command, args []string) error {
			key, err := readCardKey(keyFile)
			if err != nil {
				return err
			}
			return f.with(c.Context(), std, args[0], true, func(_ context.Context, _ *client.Client, m *registry.Model, v *registry.Version) error {
				signed, err := card.Signed(m, v, key)
				if err != nil {
					return err
				}
				dir := args[1]
				if names, _ := vfs.OS.ReadDir(dir); len(names) > 0 {
					return fmt.Errorf("%s is not empty; give a new folder", dir)
				}
				err = vfs.OS.MkdirAll(dir)
				for name, content := range signed {
					if err == nil {
						err = vfs.ReplaceFile(vfs.OS, filepath.Join(dir, name), content)
					}
				}
				if err != nil {
					return err
				}
				return std.report(f.output, map[string]string{"version": args[0], "folder": dir}, fmt.Sprintf("%s  %s, %s and %s\n", dir, card.CardName, card.BOMName, card.SignatureName))
			})
		},
	}
	f.add(c)
	c.Flags().StringVar(&keyFile, "key", "", "private key, made by skein models key")
	return c
}

func newModelsCheck(std streams) *cobra.Command {
	var keyFile, model string
	c := &cobra.Command{
		Use:     "check FOLDER",
		Short:   "Check the signature of a model card, and a model against it",
		Long:    `Check that the card and the ML-BOM in FOLDER are as the key's owner signed them, and with --model that a model has exactly the files that they list. It needs no cluster.`,
		Example: `  skein models check ./card --key signing.key.pub`,
		Args:    args("FOLDER"),
		RunE: func(c *cobra.Command, args []string) error {
			key, err := readCardKey(keyFile)
			if err != nil {
				return err
			}
			signed := map[string][]byte{}
			for _, name := range []string{card.BOMName, card.SignatureName, card.CardName} {
				if signed[name], err = vfs.ReadFile(vfs.OS, filepath.Join(args[0], name), cardBytesMax); err != nil {
					return fmt.Errorf("%w; give a folder that `skein models card` wrote", err)
				}
			}
			title, recorded, err := card.Check(signed, key)
			if err != nil {
				return err
			}
			text := "; --model FOLDER checks the model's files too"
			if model != "" {
				now, err := folder.List(c.Context(), vfs.OS, model)
				if err != nil {
					return err
				}
				if how := folder.Differ(recorded, now); how != "" {
					return fmt.Errorf("%s is not %s: %s", model, title, how)
				}
				text = ", and " + model + " has its files"
			}
			_, err = fmt.Fprintf(std.out, "%s  the signature holds%s\n", title, text)
			return err
		},
	}
	c.Flags().StringVar(&keyFile, "key", "", "the signer's public key")
	c.Flags().StringVar(&model, "model", "", "a folder or GGUF file to compare with the BOM")
	return c
}
