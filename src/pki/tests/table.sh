#!/bin/bash
# table.sh DIRECTORY: makes certificates with openssl, one directory for each row of the table.
#
# A row has ca.crt, the server's tls.crt and tls.key, and a client's client.crt and client.key. If etcd refuses the row,
# `refused` has a part of our message, and on a second line that of the handshake, if it differs.
# fixtures/ has the keys that take long to generate, and X.509 v1 certificates, which newer versions of openssl do not make.
set -euo pipefail
fixtures=$(cd "$(dirname "$0")/fixtures" && pwd)
mkdir -p "$1/.work"
cd "$1/.work"
cp "$fixtures"/* .
: >index
printf '%s\n' '[ca]' default_ca=own '[own]' database=index new_certs_dir=. rand_serial=yes unique_subject=no \
  default_md=sha256 policy=policy '[policy]' commonName=supplied >ca.cnf
printf '%s\n' '[req]' distinguished_name=dn '[dn]' >req.cnf

SAN='subjectAltName=DNS:*.c.ns.svc,IP:127.0.0.1'
CA='basicConstraints=critical,CA:TRUE'

# cert NAME KEY ISSUER EXTENSIONS [OPTION…]: NAME.crt and NAME.key. Extensions are separated by ` + `.
cert() {
  local name=$1 key=$2 issuer=$3 by
  echo "${4// + /$'\n'}" >extensions
  shift 4
  cp "$key.key" "$name.key"
  openssl req -new -config req.cnf -key "$name.key" -subj "/CN=${CN:-$name}" -out request
  if [ "${1:-}" = -startdate ]; then
    by=(-cert "$issuer.crt")
    [ "$issuer" != "$name" ] || by=(-selfsign)
    openssl ca -batch -notext -config ca.cnf -in request "${by[@]}" -keyfile "$issuer.key" -extfile extensions -out "$name.crt" "$@"
  else
    by=(-CA "$issuer.crt" -CAkey "$issuer.key" -CAcreateserial)
    [ "$issuer" != "$name" ] || by=(-signkey "$name.key")
    openssl x509 -req -in request "${by[@]}" -days 30 -extfile extensions -out "$name.crt" "$@"
  fi
}

# row NAME 'CA…' 'LEAF INTERMEDIATE…' [CAUSE [CAUSE IN THE HANDSHAKE]]
row() {
  local one
  at=../$1
  mkdir "$at"
  for one in $2; do cat "$one.crt"; done >"$at/ca.crt"
  for one in $3; do cat "$one.crt"; done >"$at/tls.crt"
  cp "${3%% *}.key" "$at/tls.key"
  shift 3
  [ $# = 0 ] || printf '%s\n' "$@" >"$at/refused"
}

# leaf NAME KEY EXTENSIONS [CAUSE…]: a row whose certificate is from the plain CA.
leaf() {
  cert "$1" "$2" root "$3"
  row "$1" root "$1" "${@:4}"
}

# signed NAME CA 'OPTION…' [CAUSE]: a row whose plain certificate is signed in this way.
signed() {
  # shellcheck disable=SC2086
  cert "$1" p256 "$2" "$SAN" $3
  row "$1" "$2" "$1" "${@:4}"
}

# below NAME EXTENSIONS 'MORE OF THE LEAF' [CAUSE…]: a row whose CA has these extensions.
below() {
  cert "$1-ca" other "$1-ca" "$2"
  cert "$1" p256 "$1-ca" "$SAN$3"
  row "$1" "$1-ca" "$1" "${@:4}"
}

# through NAME EXTENSIONS 'MORE OF THE LEAF' [CAUSE…]: a row whose intermediate CA has these extensions.
through() {
  cert "$1-ca" second root "$2"
  cert "$1" p256 "$1-ca" "$SAN$3"
  row "$1" root "$1 $1-ca" "${@:4}"
}

ec() { openssl genpkey -algorithm EC -pkeyopt "ec_paramgen_curve:$2" -out "$1.key" "${@:3}"; }
for name in p256 other second third; do ec $name P-256; done
for bits in 224 384 521; do ec p$bits P-$bits; done
ec secp256k1 secp256k1
ec brainpool brainpoolP256r1
ec explicit P-256 -pkeyopt ec_param_enc:explicit
for name in ed25519 ed448; do openssl genpkey -algorithm $name -out $name.key; done
for bits in 768 1024 2048; do openssl genrsa -out rsa$bits.key $bits; done
openssl genrsa -3 -out rsa-exponent-3.key 1536
openssl genrsa -primes 3 -out rsa-3-primes.key 2048
openssl genpkey -algorithm RSA-PSS -pkeyopt rsa_keygen_bits:1024 -out rsa-pss.key
cert root other root "$CA"
cert plain p256 root "$SAN"
cert rsa rsa2048 root "$SAN"

# Keys.
for key in p256 p384 p521 ed25519 rsa1024 rsa2048 rsa4096 rsa8192 rsa-exponent-3 rsa-3-primes; do leaf key-$key $key "$SAN"; done
leaf key-p224 p224 "$SAN" 'P-224, which etcd supports only for a CA'
leaf key-secp256k1 secp256k1 "$SAN" 'on secp256k1'
leaf key-brainpool brainpool "$SAN" 'on Brainpool'
leaf key-explicit-curve explicit "$SAN" 'explicit curve parameters'
leaf key-ed448 ed448 "$SAN" 'key type is Ed448'
leaf key-rsa-pss rsa-pss "$SAN" 'key type is RSA-PSS'
leaf key-rsa768 rsa768 "$SAN" 'has 768 bits'
leaf key-rsa8448 rsa8448 "$SAN" 'has 8448 bits'
openssl ec -in p256.key -conv_form compressed -out compressed.key
leaf key-compressed compressed "$SAN" 'is compressed'
for name in plain rsa key-p521 key-ed25519; do
  row wrong-key-$name root $name 'tls.key is not the key of the certificate'
  case $name in
    plain) cp other.key "$at/tls.key" ;;
    rsa) cp rsa1024.key "$at/tls.key" ;;
    key-p521) ec "$at/tls" P-521 ;;
    key-ed25519) openssl genpkey -algorithm ed25519 -out "$at/tls.key" ;;
  esac
done

# Signatures.
for key in p224 p256 p384 p521 ed25519 ed448 rsa768 rsa1024 rsa2048 rsa8192 rsa8448; do
  cert ca-$key "${key/p256/other}" ca-$key "$CA"
done
for hash in sha256 sha384 sha512; do
  for key in p224 p256 p384 p521 rsa1024 rsa2048; do signed by-$key-$hash ca-$key -$hash; done
  signed by-pss-$hash ca-rsa2048 "-$hash -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"
done
for key in ed25519 rsa8192 rsa8448; do signed by-$key ca-$key ''; done
signed by-pss-rsa1024 ca-rsa1024 '-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest'
signed by-pss-long-salt ca-rsa2048 '-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max' 'a salt as long as the hash'
signed by-rsa-sha1 ca-rsa2048 -sha1 'signed with SHA-1'
signed by-ecdsa-sha1 root -sha1 'signed with SHA-1'
signed by-sha224 root -sha224 'signed with SHA-224'
signed by-md5 ca-rsa2048 -md5 'signed with MD5'
signed by-ed448 ca-ed448 '' 'the CA cannot sign: the key type is Ed448'
signed by-rsa768 ca-rsa768 '' 'the CA cannot sign: the RSA key has 768 bits'
cert sha1-root rsa2048 sha1-root "$CA" -sha1
signed root-signed-with-sha1 sha1-root ''
# A CA of the right name with another key, for each way of verifying.
ec other-p521 P-521
openssl genpkey -algorithm ed25519 -out other-ed25519.key
for forged in p256-sha256:second p256-sha512:second p521-sha512:other-p521 ed25519:other-ed25519 \
  rsa2048-sha256:rsa-3-primes rsa1024-sha256:rsa-exponent-3; do
  name=${forged%:*}
  CN=ca-${name%-*} cert forged "${forged#*:}" forged "$CA"
  row "forged-$name" forged "by-$name" 'its key has not signed the certificate'
done

# Trust anchors and X.509 versions.
cert self rsa2048 self "$SAN + $CA"
row self-signed-ca self self
cert self-leaf p256 self-leaf "$SAN + basicConstraints=CA:FALSE" -sha1
row self-signed-leaf self-leaf self-leaf
CN=self-leaf cert renewed p256 renewed "$SAN + basicConstraints=CA:FALSE"
row self-signed-and-renewed self-leaf renewed 'self-signed and is not in ca.crt'
row leaf-is-trusted plain plain
leaf leaf-is-a-ca p256 "$SAN + $CA"
row unknown-ca ca-p384 plain 'signed by an unknown CA'
signed v1-root-signs v1-root ''
row v1-client-of-other-ca 'v1-root root' plain
cp v1-client.crt "$at/client.crt"
cp v1-client.key "$at/client.key"
row v1-server v1-root v1-client 'is not valid for'
cert below-v1 p256 v1-client "$SAN"
row v1-intermediate v1-root 'below-v1 v1-client' 'an intermediate CA lacks the basic constraint CA:TRUE'
below root-is-no-ca 'basicConstraints=CA:FALSE' '' 'the CA lacks the basic constraint CA:TRUE'
below root-without-constraint 'keyUsage=keyCertSign' '' 'the CA lacks the basic constraint CA:TRUE'
below root-may-not-sign "$CA + keyUsage=digitalSignature" '' 'the CA lacks the key usage keyCertSign'

# Chains.
cert upper second root "$CA"
cert lower third upper "$CA,pathlen:0"
cert deep p256 lower "$SAN"
row chain root 'deep lower upper'
row chain-in-any-order root 'deep root upper ca-p384 lower'
row chain-to-an-intermediate upper 'deep lower'
row chain-in-ca-crt 'root upper lower' deep
row chain-with-a-gap root 'deep lower' 'signed by an unknown CA'
row chain-begins-with-the-ca root 'upper lower deep' 'must begin with the certificate of tls.key' 'is not the key'
cp deep.key "$at/tls.key"
cert short other short "$CA,pathlen:0"
cert between second short "$CA"
cert too-deep p256 between "$SAN"
row chain-too-long short 'too-deep between' 'path length constraint'
# Both chains are within 100 bytes of what the operator accepts. For a client, etcd's session ticket has the CA too.
cert padding second root "nsComment=$(printf %032000d 0)"
der_bytes() { openssl x509 -in "$1.crt" -outform DER | wc -c; }
padded() { cert "$1" p256 root "$SAN + nsComment=$(printf "%0$(($2 - $(der_bytes plain) - $(der_bytes padding)))d" 0)"; }
padded large 65230
padded small $((65230 - $(der_bytes root)))
row chain-fills-a-message root 'large padding'
cat small.crt padding.crt >"$at/client.crt"
cp small.key "$at/client.key"
through intermediate-is-no-ca 'basicConstraints=CA:FALSE' '' 'an intermediate CA lacks the basic constraint'

# Usages, names and other extensions.
leaf usage-both p256 "$SAN + extendedKeyUsage=critical,serverAuth,clientAuth + keyUsage=keyEncipherment"
leaf usage-any p256 "$SAN + extendedKeyUsage=anyExtendedKeyUsage"
leaf usage-client p256 "$SAN + extendedKeyUsage=clientAuth" 'lacks the extended key usage serverAuth'
leaf usage-server p256 "$SAN + extendedKeyUsage=serverAuth" 'lacks the extended key usage clientAuth' ''
below usage-of-root "$CA + extendedKeyUsage=clientAuth" '' 'the CA lacks the extended key usage serverAuth'
through usage-of-intermediate "$CA + extendedKeyUsage=serverAuth" '' 'an intermediate CA lacks the extended key usage clientAuth' ''
leaf names-odd p256 'subjectAltName=DNS:*.C.NS.SVC,IP:127.0.0.1,DNS:under_score,DNS:*.svc,DNS:a..b,URI:spiffe://c/ns,RID:1.2.3'
leaf names-other p256 'subjectAltName=DNS:*.ns.svc,DNS:c.ns.svc,IP:127.0.0.2' 'is not valid for'
CN='*.c.ns.svc' leaf names-only-in-cn p256 'basicConstraints=CA:FALSE' 'is not valid for'
NC="$CA + nameConstraints=critical"
OUTSIDE='has name constraints that do not allow'
below constraints-hold "$NC,permitted;DNS:SVC,permitted;IP:127.0.0.0/255.0.0.0,permitted;email:.org,permitted;URI:c,excluded;DNS:s.svc" \
  ',email:a@b.org,URI:spiffe://c:1/ns'
below constraints-dns "$NC,permitted;DNS:s.svc" '' "$OUTSIDE"
below constraints-ip "$NC,permitted;IP:10.0.0.0/255.0.0.0" '' "$OUTSIDE"
below constraints-email "$NC,permitted;email:a@b.org" ',email:b@b.org' "$OUTSIDE"
below constraints-uri "$NC,excluded;URI:c" ',URI:spiffe://c/ns' "$OUTSIDE"
below constraints-wildcard "$NC,excluded;DNS:b.c.ns.svc" '' "$OUTSIDE"
through constraints-of-intermediate "$NC,excluded;DNS:.ns.svc" '' "$OUTSIDE"
below constraints-unknown "$NC,permitted;RID:1.2.3" '' 'critical extension 2.5.29.30'
below constraints-unknown-optional "$CA + nameConstraints=permitted;RID:1.2.3" ''
leaf extension-unknown p256 "$SAN + 1.2.3.4=DER:0500 + certificatePolicies=critical,1.2.3"
leaf extension-largest-oid p256 "$SAN + 1.2.2147483647=DER:0500"
leaf extension-uuid-oid p256 "$SAN + 2.25.329800735698586629295641978511506172918=DER:0500" 'OID with a number above'
leaf usage-large-oid p256 "$SAN + extendedKeyUsage=serverAuth,clientAuth,1.2.2147483648" 'OID with a number above'
leaf extension-critical p256 "$SAN + 1.2.3.4=critical,DER:0500" 'critical extension 1.2.3.4'
leaf extension-critical-key-id p256 "$SAN + subjectKeyIdentifier=critical,hash" 'must not be critical'
POLICY="$CA + policyConstraints=critical,requireExplicitPolicy:0 + certificatePolicies"
through policy-holds "$POLICY=1.2.3" ' + certificatePolicies=1.2.3'
through policy-any "$POLICY=2.5.29.32.0" ' + certificatePolicies=1.2.3'
through policy-mapped "$POLICY=1.2.3 + policyMappings=1.2.3:1.2.4" ' + certificatePolicies=1.2.4'
through policy-other "$POLICY=1.2.3" ' + certificatePolicies=1.2.4' 'explicit certificate policy'
through policy-any-inhibited "$POLICY=1.2.3 + inhibitAnyPolicy=0" ' + certificatePolicies=2.5.29.32.0' 'explicit certificate policy'

# Serial numbers and dates.
signed serial-zero root '-set_serial 0'
signed serial-long root "-set_serial 0x$(printf 'f%.0s' {1..64})"
signed serial-negative root '-set_serial -5' 'serial number is negative'
PAST='-startdate 20000101000000Z -enddate 20010101000000Z'
signed dates-1950-to-9999 root '-startdate 19500101000000Z -enddate 99991231235959Z'
signed dates-from-1970 root '-startdate 19700101000000Z -enddate 20991231235959Z'
signed dates-past root "$PAST" 'the certificate has expired'
signed dates-future root '-startdate 90000101000000Z -enddate 90010101000000Z' 'the certificate is not valid yet'
# shellcheck disable=SC2086
{
  cert old-root other old-root "$CA" $PAST
  CN=root cert former-root other former-root "$CA" $PAST
  CN=lower cert former-lower third upper "$CA" $PAST
}
signed dates-of-root old-root '' 'the CA has expired'
row dates-of-intermediate root 'deep former-lower upper' 'never valid at the same time' 'an intermediate CA has expired'
row dates-of-unneeded-certificates 'former-root root' 'deep former-lower lower upper former-root old-root'

# The layout of files.
key() { row "$1" root "$2" "${@:3}"; key=$at/tls.key; }
key pem-pkcs1 rsa; openssl rsa -in rsa.key -traditional -out "$key"
key pem-sec1 plain; openssl ec -in plain.key -out "$key"
key pem-sec1-p521 key-p521; openssl ec -in p521.key -no_public -out "$key"
key pem-no-public-key plain; openssl ec -in plain.key -no_public | openssl pkcs8 -topk8 -nocrypt -out "$key"
key pem-ec-parameters plain; { openssl ecparam -name prime256v1; openssl ec -in plain.key; } >"$key"
key pem-wrong-label rsa; sed -i 's/ PRIVATE/ EC PRIVATE/' "$key"
key pem-two-keys plain; cat rsa.key >>"$key"
key pem-one-file plain; cat plain.key plain.crt | tee "$key" >"$at/tls.crt"
key pem-crlf plain; sed -i 's/$/\r/' "$at"/*
key pem-trailing-spaces plain; sed -i 's/$/ \t/' "$at"/*
key pem-indented-base64 plain; sed -i 's/^[^-]/  &/' "$at"/*
key pem-no-final-newline plain; truncate -s -1 "$at"/*
key pem-one-line plain; sed -i -z 's/\([^-]\)\n\([^-]\)/\1\2/g' "$at"/*
key pem-headers plain; sed -i 's/^-----BEGIN.*/&\nComment: any\n/' "$at"/*
key pem-broken-block-first plain; sed -i '1i -----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----' "$at"/*
key pem-latin-1-comment plain; sed -i '1i # M\xfcller' "$at"/*
key pem-old-label plain; sed -i 's/ CERT/ X509 CERT/' "$at/ca.crt"
key pem-bag-attributes plain
openssl x509 -in root.crt -text >"$at/ca.crt"
openssl pkcs12 -export -in plain.crt -inkey plain.key -certfile root.crt -name etcd -passout pass: |
  openssl pkcs12 -nodes -passin pass: | tee "$key" >"$at/tls.crt"
key pem-encrypted-pkcs8 plain 'tls.key is encrypted'; openssl pkey -in plain.key -aes128 -passout pass:word -out "$key"
key pem-encrypted-pkcs1 rsa 'tls.key is encrypted'; openssl rsa -in rsa.key -traditional -aes128 -passout pass:word -out "$key"
key pem-der plain 'looks like DER' 'no certificate in PEM format'; openssl x509 -in plain.crt -outform DER -out "$at/tls.crt"
key pem-base64-twice plain 'base64-encoded twice'; base64 plain.key >"$key"
key pem-byte-order-mark plain 'byte order mark'; sed -i '1s/^/\xef\xbb\xbf/' "$at/ca.crt"
key pem-byte-order-mark-before-a-comment plain; sed -i '1s/^/\xef\xbb\xbf# comment\n/' "$at"/*
key pem-byte-order-mark-before-two-cas plain 'byte order mark'; { printf '\xef\xbb\xbf'; cat root.crt short.crt; } >"$at/ca.crt"
key pem-byte-order-mark-before-a-chain plain 'byte order mark'; { printf '\xef\xbb\xbf'; cat plain.crt root.crt; } >"$at/tls.crt"
key pem-utf-16 plain UTF-16; iconv -f ASCII -t UTF-16 plain.key >"$key"
key pem-indented plain 'not indented'; sed -i 's/^/  /' "$at/tls.crt"
key pem-swapped plain 'It has a private key'; cp plain.key "$at/tls.crt"; cp plain.crt "$key"

for at in ../*/; do
  [ -e "$at/client.crt" ] || { cp "$at/tls.crt" "$at/client.crt"; cp "$at/tls.key" "$at/client.key"; }
done
