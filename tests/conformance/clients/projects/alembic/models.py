"""The models in two versions, chosen by the variable VERSION."""

import os

import sqlalchemy as sa
from sqlalchemy.dialects.postgresql import ARRAY, JSONB
from sqlalchemy.orm import DeclarativeBase, mapped_column, relationship

EXTENDED = os.environ["VERSION"] == "2"

engine = sa.create_engine("postgresql+psycopg://")


class Base(DeclarativeBase):
    pass


class Author(Base):
    __tablename__ = "authors"
    id = mapped_column(sa.Integer, primary_key=True)
    name = mapped_column(sa.String(200 if EXTENDED else 80), nullable=False, unique=True, comment="Shown on posts")
    created_at = mapped_column(sa.DateTime(timezone=True), server_default=sa.func.now())
    posts = relationship("Post", cascade="all, delete-orphan", order_by="Post.id")


class Post(Base):
    __tablename__ = "posts"
    id = mapped_column(sa.BigInteger, sa.Identity(), primary_key=True)
    author_id = mapped_column(sa.ForeignKey("authors.id", ondelete="CASCADE"), nullable=False, index=True)
    title = mapped_column(sa.Text, nullable=EXTENDED)
    state = mapped_column(sa.Enum("draft", "published", name="post_state"), nullable=False, server_default="draft")
    facts = mapped_column(JSONB)
    if EXTENDED:
        tags = mapped_column(ARRAY(sa.Text), nullable=False, server_default="{}")
        __table_args__ = (
            sa.Index("posts_tags", "tags", postgresql_using="gin"),
            sa.Index("posts_title", sa.text("lower(title)"), unique=True),
        )
