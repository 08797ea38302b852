# Writes NAME.crt and NAME.key for each certificate of the cases into the current directory.
set -eu
umask 077

openssl genpkey -algorithm RSA -out rsa.pem
openssl genpkey -algorithm RSA-PSS -out pss-key.key
openssl genpkey -algorithm ed25519 -out ed25519.key
openssl ecparam -name secp384r1 -genkey -noout -out p384.key

# The recipes in "Creating Certificates" of PostgreSQL's manual. Before OpenSSL 3.2 the signed ones have version 1.
printf 'basicConstraints=critical,CA:TRUE\nsubjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid\n' > ca.ext
cp rsa.pem manual-self.key
openssl req -new -x509 -days 2 -text -key rsa.pem -out manual-self.crt -subj /CN=db.test
request() {
    [ -e "$1.key" ] || openssl ecparam -name prime256v1 -genkey -noout -out "$1.key"
    openssl req -new -key "$1.key" -out "$1.csr" -subj "/CN=$2"
}
sign() {
    name=$1 issuer=$2
    shift 2
    openssl x509 -req -in "$name.csr" -days 2 -CA "$issuer.crt" -CAkey "$issuer.key" -CAcreateserial \
        -out "$name.crt" "$@"
}
openssl genpkey -algorithm RSA -out root.key
request root root
openssl x509 -req -in root.csr -text -days 2 -extfile ca.ext -signkey root.key -out root.crt
cp rsa.pem manual-signed.key
request manual-signed db.test
sign manual-signed root -text
request intermediate intermediate
sign intermediate root -text -extfile ca.ext
request manual-chain db.test
sign manual-chain intermediate -text
cat intermediate.crt >> manual-chain.crt
request carol carol
sign carol root

# issue NAME COMMON-NAME ISSUER EXTENSIONS [OPTIONS OF openssl ca]
cat > ca.cnf <<END
[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
rand_serial = yes
default_md = default
default_days = 2
default_crl_days = 2
unique_subject = no
policy = policy
[policy]
commonName = supplied
[partial]
issuingDistributionPoint = @only
[only]
onlyCA = TRUE
END
: > index
ca() {
    signer=$1
    shift
    openssl ca -config ca.cnf -batch -notext -cert "$signer.crt" -keyfile "$signer.key" "$@"
}
issue() {
    name=$1 issuer=$3
    request "$1" "$2"
    printf '%s\n' $4 > extensions
    shift 4
    [ "$name" != "$issuer" ] || set -- -selfsign "$@"
    [ "$(cat extensions)" = - ] || set -- -extfile extensions "$@"
    ca "$issuer" -in "$name.csr" -out "$name.crt" "$@"
}
CA=basicConstraints=critical,CA:TRUE
NAME=subjectAltName=DNS:db.test
PAST='-startdate 20200101000000Z -enddate 20200102000000Z'

issue server ignored.test root "$NAME,DNS:localhost,IP:127.0.0.1,IP:::1 extendedKeyUsage=serverAuth"
issue revoked db.test root $NAME
issue wildcard ignored.test root 'subjectAltName=DNS:*.db.test'
issue wildcard-cn '*.db.test' root -
issue ip-cn 127.0.0.1 root $NAME
issue other-ip 127.0.0.1 root subjectAltName=IP:127.0.0.2
for algorithm in p384 ed25519 pss-key; do issue $algorithm db.test root $NAME; done
issue pss db.test root $NAME -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest -md sha384
issue expired db.test root $NAME $PAST
issue future db.test root - -startdate 20900101000000Z -enddate 20900102000000Z
issue expired-self db.test expired-self "$CA $NAME" $PAST
issue client-only db.test client-only "$NAME extendedKeyUsage=clientAuth"
issue wrong-usage db.test root "$NAME keyUsage=cRLSign"
issue critical db.test critical "$NAME 1.2.3.4=critical,DER:0500"
issue netscape db.test root "$NAME nsCertType=client"
issue proxy db.test root proxyCertInfo=language:id-ppl-anyLanguage
issue ca-as-server db.test root "$CA $NAME"
issue bare db.test intermediate $NAME
issue chain db.test intermediate $NAME
cat intermediate.crt >> chain.crt
cat root.crt intermediate.crt > bundle.crt

# Roots that must not be trusted for what they have signed, each with a server certificate NAME-server.
cp rsa.pem other.key
issue other root other $CA
issue old old old $CA $PAST
issue no-ca no-ca no-ca basicConstraints=CA:FALSE
issue no-signer no-signer no-signer "$CA keyUsage=digitalSignature"
issue short short short $CA,pathlen:0
issue limited limited limited "$CA nameConstraints=critical,permitted;DNS:db.test"
for root in old no-ca no-signer limited; do issue $root-server db.test $root $NAME; done
issue limited-outside db.test limited subjectAltName=DNS:other.test
issue limited-cn other.test limited -
issue short-link short-link short $CA
issue short-server db.test short-link $NAME
cat short-link.crt >> short-server.crt
# A certificate of version 1 is no CA, unless it is a root.
issue carol-signed db.test carol -
cat carol.crt >> carol-signed.crt

ca root -revoke revoked.crt
ca root -gencrl -out root.crl
ca root -gencrl -crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z -out stale.crl
ca root -gencrl -crlexts partial -out partial.crl
ca other -gencrl -out other.crl
ca intermediate -gencrl -out both.crl
cat root.crl >> both.crl
mkdir crls
cp root.crl "crls/$(openssl crl -hash -noout -in root.crl).r0"

openssl pkey -in carol.key -aes128 -passout pass:hush -out carol-encrypted.key
openssl pkcs8 -topk8 -nocrypt -in carol.key -outform DER -out carol.der
cp carol.key carol-readable.key
chmod 644 carol-readable.key
