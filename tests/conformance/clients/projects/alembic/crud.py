"""Create, read, update and delete rows through SQLAlchemy's ORM, and print the results."""

import sqlalchemy as sa
from models import Author, Post, engine
from sqlalchemy.orm import Session, joinedload

with Session(engine) as session:
    session.add(Author(name="Ann", posts=[Post(title="One", facts={"words": 3}), Post(title="Two")]))
    session.add(Author(name="Bo", posts=[Post(title="Three", state="published"), Post(title="Four", state="draft")]))
    session.commit()
    session.scalars(sa.select(Post).where(Post.facts["words"].as_integer() == 3)).one().state = "published"
    session.commit()
    for author in session.scalars(sa.select(Author).options(joinedload(Author.posts)).order_by(Author.id)).unique():
        print(author.name, [(post.id, post.title, post.state, post.facts) for post in author.posts])
    session.delete(session.get(Author, 2))
    session.commit()
    print(session.execute(sa.select(Post.state, sa.func.count()).group_by(Post.state).order_by(Post.state)).all())
print(sa.inspect(engine).get_enums())
