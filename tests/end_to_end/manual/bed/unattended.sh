# docs/setup/unattended.md. Two masters and a node, whose secret is then replaced.
bed add m1 m2 n1
share_join_secret m1 m2 n1
printed m1 'trireme init'
printed m2 --master
printed n1 '# nodes'
example abcdef "$(on m1 'trireme token list' | awk 'NR == 2 { print $1 }')"
on m1 'trireme token generate >new.secret'
printed m1 'token delete'
