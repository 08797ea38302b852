# Writes the home directories of the cases, after certificates.sh. The arguments are the ports of the two servers.
set -eu
umask 077
A=$1 B=$2

# home NAME [SOURCE TARGET]...
home() {
    directory=homes/$1/.postgresql
    mkdir -p "$directory"
    shift
    while [ $# != 0 ]; do
        cp "$1" "$directory/$2"
        shift 2
    done
}
home empty
home root root.crt root.crt
home other other.crt root.crt
home crl root.crt root.crt root.crl root.crl
home carol carol.crt postgresql.crt carol.key postgresql.key
home stranger limited.crt postgresql.crt limited.key postgresql.key
home files

cat > homes/files/.pgpass <<END
#*:*:*:*:hush-comment
127.0.0.1:$B:*:*:hush-port
*:*:alice:*:hush-database
db.test:*:*:hashed:hush:rest
\:\:1:*:*:hashed:hush
127.0.0.1:$A:shop:secret:hush\:/ @'\\\\
*:*:*:*:hush-last
END
printf '*:*:*:hashed:hush\r\n' > passwords
cp passwords readable-passwords
chmod 644 readable-passwords

cat > homes/files/.pg_service.conf <<END
# A comment.
[first]
  hostaddr=127.0.0.1
port=$A
port=$B

user=alice
dbname=shop
sslmode=require
[second]
port=$B
[spaces]
password = hush
[nested]
service=first
END
mkdir etc
printf '[first]\nport=%s\n[system]\nport=%s\n' "$B" "$B" > etc/pg_service.conf

# Files as other systems save them.
printf '\357\273\277*:*:*:hashed:hush\r\n' > bom-passwords
printf '# A comment.\r[saved]\rport=%s\r' "$B" > cr-services
for file in root.crt carol.crt carol.key; do
    iconv -f UTF-8 -t UTF-16 "$file" > "utf16-$file"
done
