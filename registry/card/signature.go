package card

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"

	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/registry"
)

// NewKey draws an Ed25519 key, and returns its two halves in PEM as OpenSSL writes them.
func NewKey() (private, public []byte, err error) {
	open, secret, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, nil, err
	}
	if private, err = x509.MarshalPKCS8PrivateKey(secret); err != nil {
		return nil, nil, err
	}
	public, err = x509.MarshalPKIXPublicKey(open)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}), err
}

func parseKey[K any](file []byte, parse func([]byte) (any, error)) (key K, ok bool) {
	if block, _ := pem.Decode(file); block != nil {
		found, _ := parse(block.Bytes) // nil is no key either
		key, ok = found.(K)
	}
	return key, ok
}

func sum(b []byte) string {
	digest := sha256.Sum256(b)
	return hex.EncodeToString(digest[:])
}

// Signed returns the files of a version's card by their names. privateKey is PEM.
func Signed(m *registry.Model, v *registry.Version, privateKey []byte) (_ map[string][]byte, err error) {
	key, ok := parseKey[ed25519.PrivateKey](privateKey, x509.ParsePKCS8PrivateKey)
	if !ok {
		return nil, errors.New("the key is no private Ed25519 key in PEM; `skein models key` makes one")
	}
	var spec *jobspec.Resolved
	if v.Training != nil {
		if spec, err = jobspec.ParseResolved([]byte(v.Training.Spec)); err != nil {
			return nil, err
		}
	}
	card := Markdown(m, v, spec)
	bom, err := BOM(m, v, spec, sum(card))
	return map[string][]byte{CardName: card, BOMName: bom, SignatureName: ed25519.Sign(key, bom)}, err
}

// Check verifies the files of a card, and returns the version that they describe with its files. publicKey is PEM.
func Check(files map[string][]byte, publicKey []byte) (title string, list []registry.File, err error) {
	key, ok := parseKey[ed25519.PublicKey](publicKey, x509.ParsePKIXPublicKey)
	if !ok {
		return "", nil, errors.New("the key is no public Ed25519 key in PEM; give the signer's .pub file")
	}
	if !ed25519.Verify(key, files[BOMName], files[SignatureName]) {
		return "", nil, fmt.Errorf("the signature does not hold: %s was changed, or signed with another key", BOMName)
	}
	type hashed struct {
		Name   string
		Hashes []struct{ Content string }
	}
	var bom struct {
		Metadata struct {
			Component struct {
				Ref                            string `json:"bom-ref"`
				Components, ExternalReferences []hashed
			}
		}
	}
	if err := json.Unmarshal(files[BOMName], &bom); err != nil {
		return "", nil, fmt.Errorf("%s: %w", BOMName, err)
	}
	model := bom.Metadata.Component
	if refs := model.ExternalReferences; len(refs) == 0 || len(refs[0].Hashes) == 0 || refs[0].Hashes[0].Content != sum(files[CardName]) {
		return "", nil, fmt.Errorf("%s is not the model card that was signed", CardName)
	}
	for _, f := range model.Components {
		for _, h := range f.Hashes {
			list = append(list, registry.File{Name: f.Name, SHA256: h.Content})
		}
	}
	return model.Ref, list, registry.CheckText(model.Ref)
}
