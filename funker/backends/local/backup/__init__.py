"""Backups of the local backend: the state directory, without what a controller recreates.

exporter        writes the state directory to an archive
importer        fills an unused state directory from an archive
files           which files belong to a backup, the public key and the restore marker
volumes         saves and restores the volumes of functions
pack_program    reads one volume, and pauses its writers
partial_restore restores volumes or the jobs while the controller runs
child_process   runs a scheduled backup in a child process
"""
